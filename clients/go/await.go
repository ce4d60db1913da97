package quorate

import (
	"context"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// pollInterval is how often a waiter polls if it is next in line, and no member has room for its watches.
	pollInterval = time.Second

	// A waiter further back adds one of these for each entry that must leave first, depending on whether its poll looks up
	// a key or makes the member count the queue. A queue of 5,000 waiters then makes about 400 or 110 polls a second.
	lookupSpacing = 10 * time.Millisecond
	scanSpacing   = 50 * time.Millisecond

	// frontSpacing keeps a client that waits for thousands of different locks to 200 polls a second.
	frontSpacing = 5 * time.Millisecond

	// After this many polls, a waiter reads its position again, and tries to watch.
	pollsPerRead = 10

	// A watch that has not been refused in this time has found room.
	watchTrial = 2 * quotaWait
)

// awaitChange waits until the waiter must read the queue again. If no member has room for its watches, it polls.
func (w *waiter) awaitChange(ctx context.Context, p position) error {
	c := w.lease.client
	watching, stop := context.WithCancel(ctx)
	defer stop()

	// A refusal takes a few seconds, so a waiter that expects another one polls meanwhile.
	if w.isRefused {
		c.spawn(func() {
			trial, cancel := context.WithTimeout(watching, watchTrial)
			defer cancel()
			if w.poll(trial, p) {
				stop()
			}
		})
	}

	err := w.watch(watching, p)
	if watching.Err() != nil && ctx.Err() == nil {
		return nil
	}
	if !failedWith(err, ReasonOverloaded) || ctx.Err() != nil {
		w.isRefused = false
		return err
	}
	stop()

	if !w.isRefused {
		w.isRefused = true
		c.config.Logger.Warn("quorate: cannot watch a lock or an election: polling instead", "name", w.name, "error", err)
	}
	w.poll(ctx, p)
	return nil
}

// A trigger is a subscription or a countdown.
type trigger interface {
	poll() (_ change, ok bool, _ error)
	close()
}

// watch waits until the blocker is gone, or the entry itself has changed.
func (w *waiter) watch(ctx context.Context, p position) error {
	hub, ready := w.lease.client.watches, make(chan struct{}, 1)

	var blocker trigger
	if p.key != "" {
		blocker = hub.subscribe(oneKey(p.key), p.revision+1, entryProgressInterval, ready)
	} else {
		blocker = w.queue.deletions.countDown(p, ready)
	}
	defer blocker.close()

	own := hub.subscribe(oneKey(w.guard.Key), p.revision+1, entryProgressInterval, ready)
	defer own.close()

	hub.await(ctx, ready)
	for _, t := range []trigger{blocker, own} {
		if _, ok, err := t.poll(); ok {
			return err
		}
	}
	return hub.checkOpen(ctx)
}

// poll reports whether the blocker or the entry itself has changed, within pollsPerRead polls and before ctx ends.
func (w *waiter) poll(ctx context.Context, p position) (hasChanged bool) {
	distance, spacing := p.keysAhead, lookupSpacing
	if p.key == "" {
		distance, spacing = p.deletions, scanSpacing
	}

	inFront := &w.lease.client.queues.pollersInFront
	if distance == 1 {
		inFront.Add(1)
		defer inFront.Add(-1)
	}

	for range pollsPerRead {
		pause := max(pollInterval, time.Duration(inFront.Load())*frontSpacing) + time.Duration(distance)*spacing
		if !sleep(ctx, pause) {
			return false
		}

		// If a read fails, so will that of the queue, which reports the error.
		left, err := w.countBlockers(ctx, p)
		if err != nil || left <= 0 || !w.isIntact(ctx) {
			return ctx.Err() == nil
		}
		if p.key == "" {
			distance = left
		}
	}
	return false
}

// countBlockers returns how many of the deletions that p needs are still missing.
func (w *waiter) countBlockers(ctx context.Context, p position) (int, error) {
	keys, keysLeft := oneKey(p.key), 0
	if p.key == "" {
		keys, keysLeft = queueKeys(w.name), p.keysAhead+1-p.deletions
	}

	query := &pb.RangeQuery{Keys: keys, MaxCreateRevision: uint64(w.guard.Token), CountOnly: true}
	found, err := w.lease.client.query(ctx, read{}, query)
	return int(found.GetCount()) - keysLeft, err
}

// isIntact returns false if the entry was deleted or overwritten, or cannot be read.
func (e entry) isIntact(ctx context.Context) bool {
	found, _ := e.lease.client.get(ctx, e.guard.Key, read{isKeysOnly: true})
	kv := firstOf(found.GetKvs())
	return int64(kv.GetCreateRevision()) == e.guard.Token && kv.GetLease() == e.lease.id
}
