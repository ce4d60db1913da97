package quorate

import (
	"context"
	"errors"

	"quorate.invalid/quorate/internal/pb"
)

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

		e.checkKey(firstOf(found.GetKvs()))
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
