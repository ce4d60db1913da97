package quorate

import (
	"context"
	"errors"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// While members refuse the watch of a key, the pause between its attempts doubles up to this.
const refusedPauseMax = 16 * time.Second

// A keyFollower reports the changes of a key that its owner keeps on a lease. It reads the key at least once per TTL while
// its watch is not live, and never otherwise.
type keyFollower struct {
	client   *Client
	key      string
	ttl      time.Duration
	revision uint64 // at which the key was last seen
	seenAt   int64  // the uptime at which the follower began, or last began a read

	// note receives each state of the key, or nil if it is missing. It returns true to stop following.
	note func(kv *pb.KeyValue, revision uint64) (isDone bool)
}

// run returns when note asks for that, when ctx ends, or when the watch fails for another reason than a lack of room.
func (f *keyFollower) run(ctx context.Context) {
	f.seenAt = uptime()

	for refusals := 0; ; refusals++ {
		wasServed, err := f.watch(ctx)
		if ctx.Err() != nil || limitKindOf(err) != limitMember {
			return
		}

		if wasServed {
			refusals = 0
		}
		if refusals == 0 {
			f.client.config.Logger.Warn("quorate: cannot watch a key: polling it, and trying again", "key", f.key, "error", text(err))
		}

		pause := min(keyCheckDelay<<min(refusals, 10), refusedPauseMax, f.ttl/2)
		if f.read(ctx) || !sleep(ctx, pause) {
			return
		}
	}
}

// watch follows the key with one subscription, and reports whether any member has served that.
func (f *keyFollower) watch(ctx context.Context) (wasServed bool, _ error) {
	s := f.client.watches.add(&subscription{
		keys:        oneKey(f.key),
		next:        f.revision + 1,
		progress:    entryProgressInterval,
		ready:       make(chan struct{}, 1),
		deafTimeMax: f.ttl,
		liveAt:      f.seenAt,
	})
	defer s.close()

	for {
		change, err := s.receive(ctx)
		switch {
		case err == errDeaf:
			if f.read(ctx) {
				return true, nil
			}
		case err != nil:
			return s.hasStarted(), err
		case f.apply(change):
			return true, nil
		}
	}
}

// apply skips a change that a read has overtaken.
func (f *keyFollower) apply(change change) (isDone bool) {
	if change.revision <= f.revision {
		return false
	}
	f.revision = change.revision

	for _, event := range change.events {
		kv := event.GetKv()
		if event.GetDeleted() {
			kv = nil
		}
		if f.note(kv, change.revision) {
			return true
		}
	}
	return false
}

// read ignores errors, because the lease's deadline covers an outage. Its timeout lets a watch that is back take over.
func (f *keyFollower) read(ctx context.Context) (isDone bool) {
	ctx, cancel := context.WithTimeout(ctx, f.ttl)
	defer cancel()

	f.seenAt = uptime()
	found, err := f.client.get(ctx, f.key, read{isKeysOnly: true})
	if err != nil {
		return false
	}

	f.revision = found.GetHeader().GetRevision()
	return f.note(firstOf(found.GetKvs()), f.revision)
}

// watchKey ends the lease of a holder if its key is deleted or overwritten after revision. Renewals do not notice that.
func (e entry) watchKey(revision uint64) {
	l := e.lease
	f := &keyFollower{client: l.client, key: e.guard.Key, ttl: l.ttl, revision: revision}
	f.note = func(kv *pb.KeyValue, _ uint64) bool {
		e.checkKey(kv)
		return l.ctx.Err() != nil
	}

	for {
		f.run(l.ctx)

		// The history was compacted, or the watch is not permitted. If that lasts, this loop polls the key.
		if !sleep(l.ctx, keyCheckDelay) || f.read(l.ctx) {
			return
		}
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
