package quorate

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// nearestKeys is how many keys a waiter reads, counting back from its own. Usually the second is its predecessor.
	nearestKeys = 8

	// entryProgressInterval is the progress interval of the watches of holders and waiters. They recover from a
	// compaction by themselves, so it only shortens the history that a member must search after a failover.
	entryProgressInterval = time.Minute
)

// nativeEntry matches what follows the lock's name in the key of an entry that Quorate's own clients have written.
// crates/types/src/lock_key.rs defines the keys of a queue.
var nativeEntry = regexp.MustCompile(`^/[0-9a-f]{16}(x|s|p[1-9][0-9]{0,8})$`)

// An entry is a lease's place in the queue of an exclusive lock. The client writes the entry itself, so it does not
// depend on any stream or member, and a waiter costs only its renewals and two watches.
type entry struct {
	lease       *lease
	name, value string
	guard       Guard
}

func entryKey(name string, lease uint64) string {
	return fmt.Sprintf("%s/%016xx", name, lease)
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
		blocker, revision, err := e.findBlocker(ctx)
		if err != nil || blocker == "" {
			return revision, err
		}

		err = e.lease.client.awaitChange(ctx, revision, blocker, e.guard.Key)
		if err != nil && !errors.Is(err, ErrCompacted) {
			return 0, err
		}
	}
}

// findBlocker returns the key of an entry that is ahead of e, or "" if e holds the lock.
func (e entry) findBlocker(ctx context.Context) (blocker string, revision uint64, err error) {
	found, err := e.readNearest(ctx)
	if err != nil {
		return "", 0, err
	}
	kvs, revision := found.GetKvs(), found.GetHeader().GetRevision()

	switch {
	case len(kvs) == 0 || string(kvs[0].GetKey()) != e.guard.Key || int64(kvs[0].GetCreateRevision()) != e.guard.Token:
		return "", 0, errLost("its key was deleted")

	case kvs[0].GetLease() != e.lease.id:
		// The key was overwritten. Repairing it is a change of the key, so the caller then reads the queue again.
		repair := &pb.Txn{ThenOps: putOnLease(e.guard.Key, e.value, e.lease.id)}
		_, err := e.lease.client.commit(ctx, repair, collectWriteOptions([]WriteOption{WithGuard(e.guard)}))
		return e.guard.Key, revision, err

	case len(kvs) == 1 && !found.GetMore():
		return "", revision, nil
	}

	for _, kv := range kvs[1:] {
		if key := string(kv.GetKey()); nativeEntry.MatchString(strings.TrimPrefix(key, e.name)) {
			return key, revision, nil
		}
	}
	blocker, err = e.askForBlocker(ctx)
	return blocker, revision, err
}

// readNearest reads the entry and the keys that were created last before it, newest first.
func (e entry) readNearest(ctx context.Context) (*pb.RangeResponse, error) {
	request := &pb.RangeRequest{Query: &pb.RangeQuery{
		Keys:              queueKeys(e.name),
		MaxCreateRevision: uint64(e.guard.Token),
		SortBy:            pb.RangeQuery_CREATE_REVISION,
		Descending:        true,
		Limit:             nearestKeys,
		KeysOnly:          true,
	}}
	return e.lease.client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.RangeResponse, error) {
		return pb.NewKvClient(m).Range(ctx, request)
	})
}

// askForBlocker lets a member decide, because only members can tell the entries of etcd's clients from other data.
func (e entry) askForBlocker(ctx context.Context) (blocker string, err error) {
	request := &pb.LockInspectRequest{Name: []byte(e.name)}
	queue, err := e.lease.client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.LockInspectResponse, error) {
		return pb.NewLockClient(m).Inspect(ctx, request)
	})
	if err != nil {
		return "", err
	}

	for _, other := range queue.GetEntries() {
		if string(other.GetOwnerKey()) == e.guard.Key && int64(other.GetFencingToken()) == e.guard.Token {
			return blocker, nil
		}
		blocker = string(other.GetOwnerKey())
	}

	if queue.GetMore() && blocker != "" {
		return blocker, nil
	}
	return "", errLost("its key was deleted")
}

// awaitChange waits until any of these keys has changed after revision.
func (c *Client) awaitChange(ctx context.Context, revision uint64, keys ...string) error {
	ready := make(chan struct{}, 1)
	var subscriptions []*subscription
	for _, key := range keys {
		s := c.watches.subscribe(oneKey(key), revision+1, entryProgressInterval, ready)
		defer s.close()
		subscriptions = append(subscriptions, s)
	}

	c.watches.await(ctx, ready)
	for _, s := range subscriptions {
		if _, ok, err := s.poll(); ok {
			return err
		}
	}
	return c.watches.checkOpen(ctx)
}

// watchKey ends the lease of a holder if its key is deleted or overwritten after revision. Renewals do not notice that.
func (e entry) watchKey(revision uint64) {
	l, c := e.lease, e.lease.client
	for l.ctx.Err() == nil {
		s := c.watches.subscribe(oneKey(e.guard.Key), revision+1, entryProgressInterval, make(chan struct{}, 1))
		change, err := s.receive(l.ctx)
		for ; err == nil; change, err = s.receive(l.ctx) {
			for _, event := range change.events {
				e.checkKey(event.GetKv())
			}
		}
		s.close()

		// The history was compacted, or the watch was refused. If that lasts, this loop polls the key.
		if !sleep(l.ctx, keyCheckDelay) {
			return
		}
		found, err := c.get(l.ctx, e.guard.Key, read{})
		if err != nil {
			continue
		}

		var current *pb.KeyValue
		if kvs := found.GetKvs(); len(kvs) > 0 {
			current = kvs[0]
		}
		e.checkKey(current)
		revision = found.GetHeader().GetRevision()
	}
}

// checkKey ends the lease unless kv is the intact entry. On another lease, the key could disappear at any time.
func (e entry) checkKey(kv *pb.KeyValue) {
	if int64(kv.GetCreateRevision()) != e.guard.Token || kv.GetLease() != e.lease.id {
		e.lease.end(errLost("its key was deleted or overwritten"))
	}
}

// remove deletes the entry and its lease. It fails with [ErrLockLost] if the entry was gone already.
func (e entry) remove(ctx context.Context) error {
	c := e.lease.client
	deleted, err := c.revoke(ctx, e.lease.id)
	if err != nil || deleted > 0 {
		return err
	}

	// The key has left the lease. If it was overwritten, it still blocks the queue. If it is gone, the guard fails.
	_, err = c.Delete(ctx, e.guard.Key, WithGuard(e.guard))
	return err
}

// removeThroughOutages has no time limit, because a key that was overwritten does not expire with the lease.
func (e entry) removeThroughOutages(ctx context.Context) error {
	for attempts := 0; ; attempts++ {
		err := e.remove(ctx)

		// An outage that outlasts the client's session leaves the outcome unknown, but a second removal is harmless.
		if !errors.Is(err, ErrUnknownOutcome) || !sleep(e.lease.client.closed, pauseAfter(attempts)) {
			return err
		}
	}
}
