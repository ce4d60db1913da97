package quorate

import (
	"cmp"
	"context"
	"slices"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// nearestKeys is how many keys a waiter reads, counting back from its own. Usually the second is its predecessor.
	nearestKeys = 8

	// A caller that can share the lock reads this many, because it must account for all keys ahead.
	nearestSharedKeys = 64
)

// A position is what a waiter has learned from one read of the queue.
type position struct {
	blocker
	revision  uint64
	keysAhead int  // including those that are no entries
	isCertain bool // whether the keys that were not read, or not understood, cannot change the blocker

	deletionsBefore uint64 // what the localQueue had counted before the read began
}

func (p position) holds() bool {
	return p.blocker == blocker{}
}

// An excerpt is one read of a queue.
type excerpt struct {
	revision uint64
	keys     []queued // newest first
	skipped  int      // the number of older keys that were not read
}

// findPosition reads as much of the queue as it takes to find a blocker, or to rule out all.
func (w *waiter) findPosition(ctx context.Context) (p position, err error) {
	var deletionsBefore uint64
	if w.queue != nil {
		deletionsBefore = w.queue.deletions.count()
	}

	p, err = w.readNearest(ctx)
	if err == nil && !p.isCertain && w.queue != nil {
		p, err = w.readAll(ctx, p)
	}
	if err == nil && !p.isCertain && p.holds() {
		p.blocker, err = w.askForBlocker(ctx)
	}

	p.deletionsBefore = deletionsBefore
	return p, err
}

// readNearest reads the entry and the keys that were created last before it. It repairs an entry that was overwritten.
func (w *waiter) readNearest(ctx context.Context) (position, error) {
	limit := uint64(nearestSharedKeys)
	if w.mode.isExclusive() {
		limit = nearestKeys
	}

	for {
		x, err := w.list(ctx, w.guard.Token, limit)
		if err != nil {
			return position{}, err
		}
		if len(x.keys) == 0 || !w.isOwn(x.keys[0]) {
			return position{}, errLost("its key was deleted")
		}
		if x.keys[0].lease == w.lease.id {
			return w.positionIn(x, 0), nil
		}

		repair := &pb.Txn{ThenOps: putOnLease(w.guard.Key, w.value, w.lease.id)}
		if _, err := w.lease.client.commit(ctx, repair, collectWriteOptions([]WriteOption{WithGuard(w.guard)})); err != nil {
			return position{}, err
		}
	}
}

// readAll reads the queue up to the client's newest entry. The client's waiters take turns, because one such read usually
// spares the others theirs. nearest is the result of readNearest.
func (w *waiter) readAll(ctx context.Context, nearest position) (position, error) {
	select {
	case w.queue.turn <- struct{}{}:
	case <-ctx.Done():
		return position{}, interrupted(ctx, nil)
	}

	if w.queue.isUniformAhead(w.guard.Key) {
		<-w.queue.turn
		return w.readNearest(ctx)
	}
	defer func() { <-w.queue.turn }()

	x, err := w.list(ctx, w.queue.newestToken(), 0)
	if err != nil {
		return position{}, err
	}

	// The member's limit may have cut the list before the entry. If the entry has changed instead, the next step finds out.
	own := slices.IndexFunc(x.keys, w.isOwn)
	if own < 0 || x.keys[own].lease != w.lease.id {
		return nearest, nil
	}
	return w.positionIn(x, own), nil
}

// list reads the newest keys of the queue that were created until token. A limit of 0 leaves only that of the member.
func (w *waiter) list(ctx context.Context, token int64, limit uint64) (excerpt, error) {
	found, err := w.lease.client.query(ctx, read{}, &pb.RangeQuery{
		Keys:              queueKeys(w.name),
		MaxCreateRevision: uint64(token),
		SortBy:            pb.RangeQuery_CREATE_REVISION,
		Descending:        true,
		Limit:             limit,
		KeysOnly:          true,
	})

	kvs := found.GetKvs()
	x := excerpt{found.GetHeader().GetRevision(), make([]queued, len(kvs)), int(found.GetCount()) - len(kvs)}
	for index, kv := range kvs {
		x.keys[index] = queued{key: string(kv.GetKey()), token: int64(kv.GetCreateRevision()), lease: kv.GetLease()}
		x.keys[index].mode, x.keys[index].isEntry = decodeEntry(w.name, x.keys[index].key)
	}
	return x, err
}

func (w *waiter) isOwn(other queued) bool {
	return other.key == w.guard.Key && other.token == w.guard.Token
}

// positionIn judges an excerpt in which the waiter's entry has the index own.
func (w *waiter) positionIn(x excerpt, own int) position {
	read := x.keys[own+1:]
	p := position{revision: x.revision, keysAhead: len(read) + x.skipped}

	if w.queue != nil && w.queue.learn(w.entry, x) {
		p.blocker, p.isCertain = w.mode.blockerBehind(p.keysAhead), true
		return p
	}

	ahead := slices.DeleteFunc(read, func(other queued) bool { return !other.isEntry })
	p.blocker = w.mode.blocker(ahead)
	p.isCertain = p.key != "" || len(ahead) == p.keysAhead
	return p
}

// askForBlocker lets a member decide, because only members can tell the entries of etcd's clients from other data.
func (e entry) askForBlocker(ctx context.Context) (blocker, error) {
	request := &pb.LockInspectRequest{Name: []byte(e.name)}
	queue, err := e.lease.client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.LockInspectResponse, error) {
		return pb.NewLockClient(m).Inspect(ctx, request)
	})
	if err != nil {
		return blocker{}, err
	}

	var ahead []queued
	for _, other := range queue.GetEntries() {
		if string(other.GetOwnerKey()) == e.guard.Key && int64(other.GetFencingToken()) == e.guard.Token {
			slices.Reverse(ahead)
			return e.mode.blocker(ahead), nil
		}
		ahead = append(ahead, queued{key: string(other.GetOwnerKey()), mode: decodeMode(other.GetMode())})
	}
	if !queue.GetMore() || len(ahead) == 0 {
		return blocker{}, errLost("its key was deleted")
	}

	// The list was cut before this entry. Unless a listed entry blocks it, it must wait until it has moved up.
	slices.Reverse(ahead)
	return cmp.Or(e.mode.blocker(ahead), blocker{deletions: 1}), nil
}
