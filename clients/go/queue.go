package quorate

import (
	"context"
	"slices"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// nearestKeys is how many keys a waiter reads, counting back from its own. Usually the second is its predecessor.
	nearestKeys = 8

	// A caller that can share the lock reads this many keys beyond its permits, because it must see all that are ahead.
	nearestSharedKeys = 64

	// A waiter with more blockers watches the whole queue instead, even if that is long.
	watchedBlockersMax = 32

	// entryProgressInterval is the progress interval of the watches of holders and waiters. They recover from a
	// compaction by themselves, so it only shortens the history that a member must search after a failover.
	entryProgressInterval = time.Minute
)

// An entry is a lease's place in the queue of a lock. The client writes the entry itself, so it does not
// depend on any stream or member, and a waiter costs only its renewals and a few watches.
type entry struct {
	lease       *lease
	name, value string
	mode        lockMode
	guard       Guard
}

// queueKeys selects the entries of a lock, and perhaps other keys with its prefix.
func queueKeys(name string) *pb.Keys {
	return span{name + "/-", name + "/g"}.encode()
}

// awaitTurn waits until the entry holds the lock, and returns the revision at which it was last seen intact. Only a
// linearizable read grants the lock, because an event may be old by the time that a paused process sees it.
func (e entry) awaitTurn(ctx context.Context) (revision uint64, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(e.lease.ctx, func() { cancel(context.Cause(e.lease.ctx)) })()

	for {
		p, err := e.findPosition(ctx)
		if err != nil || len(p.blockers) == 0 {
			return p.revision, err
		}

		if err := e.awaitChange(ctx, p); err != nil && !isOutsideHistory(err) {
			return 0, err
		}
	}
}

// A position is what a waiter has learned from one read of the queue.
type position struct {
	revision    uint64
	blockers    []string // one of these keys must change first; empty if the entry holds the lock
	isNearFront bool     // whether the read has included all keys ahead
}

func (e entry) findPosition(ctx context.Context) (position, error) {
	found, err := e.readNearest(ctx)
	if err != nil {
		return position{}, err
	}
	kvs := found.GetKvs()
	p := position{revision: found.GetHeader().GetRevision(), isNearFront: !found.GetMore()}

	if len(kvs) == 0 || string(kvs[0].GetKey()) != e.guard.Key || int64(kvs[0].GetCreateRevision()) != e.guard.Token {
		return position{}, errLost("its key was deleted")
	}
	if kvs[0].GetLease() != e.lease.id {
		// The key was overwritten. Repairing it is a change of the key, so the caller then reads the queue again.
		repair := &pb.Txn{ThenOps: putOnLease(e.guard.Key, e.value, e.lease.id)}
		_, err := e.lease.client.commit(ctx, repair, collectWriteOptions([]WriteOption{WithGuard(e.guard)}))
		p.blockers = []string{e.guard.Key}
		return p, err
	}

	var ahead []queued
	for _, kv := range kvs[1:] {
		if other, ok := decodeEntry(e.name, string(kv.GetKey())); ok {
			ahead = append(ahead, other)
		}
	}
	p.blockers = e.mode.blockers(ahead)

	// Any key that was not read, or not understood, could be a blocker too.
	if isKnown := p.isNearFront && len(ahead) == len(kvs)-1; len(p.blockers) == 0 && !isKnown {
		p.blockers, err = e.askForBlockers(ctx)
	}
	return p, err
}

// readNearest reads the entry and the keys that were created last before it, newest first.
func (e entry) readNearest(ctx context.Context) (*pb.RangeResponse, error) {
	limit := nearestKeys
	if !e.mode.isExclusive() {
		limit = nearestSharedKeys + e.mode.permits
	}

	return e.lease.client.query(ctx, read{}, &pb.RangeQuery{
		Keys:              queueKeys(e.name),
		MaxCreateRevision: uint64(e.guard.Token),
		SortBy:            pb.RangeQuery_CREATE_REVISION,
		Descending:        true,
		Limit:             uint64(limit),
		KeysOnly:          true,
	})
}

// askForBlockers lets a member decide, because only members can tell the entries of etcd's clients from other data.
func (e entry) askForBlockers(ctx context.Context) ([]string, error) {
	request := &pb.LockInspectRequest{Name: []byte(e.name)}
	queue, err := e.lease.client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.LockInspectResponse, error) {
		return pb.NewLockClient(m).Inspect(ctx, request)
	})
	if err != nil {
		return nil, err
	}

	var ahead []queued
	for _, other := range queue.GetEntries() {
		if string(other.GetOwnerKey()) == e.guard.Key && int64(other.GetFencingToken()) == e.guard.Token {
			slices.Reverse(ahead)
			return e.mode.blockers(ahead), nil
		}
		ahead = append(ahead, queued{string(other.GetOwnerKey()), decodeMode(other.GetMode())})
	}
	if !queue.GetMore() || len(ahead) == 0 {
		return nil, errLost("its key was deleted")
	}

	// The list was cut before this entry, which moves up whenever any listed one leaves.
	keys := make([]string, len(ahead))
	for index, other := range ahead {
		keys[index] = other.key
	}
	return keys, nil
}

// awaitChange waits until a blocker or the entry itself has changed.
func (e entry) awaitChange(ctx context.Context, p position) error {
	c := e.lease.client
	keys := append(p.blockers, e.guard.Key)

	// One watch of the queue is cheaper to create than several of single keys, but it receives every change. In a long
	// queue, only the waiters near the front can afford that.
	if len(p.blockers) > watchedBlockersMax || len(p.blockers) > 1 && p.isNearFront {
		return c.awaitChangeIn(ctx, queueKeys(e.name), p.revision, keys)
	}
	return c.awaitChange(ctx, p.revision, keys)
}
