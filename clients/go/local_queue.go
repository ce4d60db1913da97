package quorate

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// localQueues has what the waiters of one client share.
type localQueues struct {
	mutex  sync.Mutex
	byName map[string]*localQueue // only the locks in which the client has entries that are not exclusive

	pollersInFront atomic.Int64 // the waiters that are next in line, and have no watch
}

// A localQueue is what one client knows about the queue of a semaphore or a shared lock. It keeps the cost of a caller
// from growing with the number of holders and waiters.
//
// A queue is uniform ahead of an entry if all keys there are entries of the same mode, with the same number of permits.
// It then stays so, because a key's mode is part of its name, and no key can join ahead of another. A later read that
// reaches back to such an entry therefore only needs the number of older keys, and not the keys themselves.
type localQueue struct {
	turn      chan struct{} // held by the waiter that reads the whole queue
	deletions deletionCounter

	mutex   sync.Mutex
	entries map[string]*localEntry // the client's own, by key
	newest  int64                  // the highest token that they have had
}

type localEntry struct {
	token     int64
	uniformAt uint64 // a revision at which the queue was uniform ahead of it, or 0
}

// join adds an entry to its localQueue, until its lease ends.
func (all *localQueues) join(e entry) *localQueue {
	all.mutex.Lock()
	defer all.mutex.Unlock()

	q := all.byName[e.name]
	if q == nil {
		q = &localQueue{turn: make(chan struct{}, 1), entries: map[string]*localEntry{}}
		q.deletions.client, q.deletions.name = e.lease.client, e.name
		if all.byName == nil {
			all.byName = map[string]*localQueue{}
		}
		all.byName[e.name] = q
	}

	q.mutex.Lock()
	defer q.mutex.Unlock()
	q.entries[e.guard.Key] = &localEntry{token: e.guard.Token}
	q.newest = max(q.newest, e.guard.Token)

	context.AfterFunc(e.lease.ctx, func() { all.leave(e, q) })
	return q
}

func (all *localQueues) leave(e entry, q *localQueue) {
	all.mutex.Lock()
	defer all.mutex.Unlock()
	q.mutex.Lock()
	defer q.mutex.Unlock()

	delete(q.entries, e.guard.Key)
	if len(q.entries) == 0 && all.byName[e.name] == q {
		delete(all.byName, e.name)
	}
}

func (q *localQueue) newestToken() int64 {
	q.mutex.Lock()
	defer q.mutex.Unlock()

	return q.newest
}

// isUniformAhead reports whether any read has found the queue uniform ahead of the client's entry with this key.
func (q *localQueue) isUniformAhead(key string) bool {
	q.mutex.Lock()
	defer q.mutex.Unlock()

	own := q.entries[key]
	return own != nil && own.uniformAt != 0
}

// learn notes the client's entries ahead of which x shows only entries of e's mode. It reports whether e is among them.
func (q *localQueue) learn(e entry, x excerpt) bool {
	q.mutex.Lock()
	defer q.mutex.Unlock()

	isUniform := x.skipped == 0
	isUniformAheadOfE := false
	for _, other := range slices.Backward(x.keys) {
		if !other.isEntry || other.mode != e.mode {
			isUniform = false
			continue
		}
		own := q.entries[other.key]
		if own == nil || own.token != other.token {
			continue
		}

		// What was found at a later revision says nothing about the keys that x has counted.
		switch {
		case own.uniformAt != 0 && own.uniformAt <= x.revision:
			isUniform = true
		case isUniform:
			own.uniformAt = x.revision
		}

		if other.key == e.guard.Key {
			isUniformAheadOfE = isUniform
		}
	}
	return isUniformAheadOfE
}
