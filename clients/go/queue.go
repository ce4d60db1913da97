package quorate

import (
	"context"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// entryProgressInterval is the progress interval of the watches of holders and waiters. They recover from a
// compaction by themselves, so it only shortens the history that a member must search after a failover.
const entryProgressInterval = time.Minute

// An entry is a lease's place in the queue of a lock. The client writes the entry itself, so it does not
// depend on any stream or member, and a waiter costs only its renewals and at most two watches.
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

// A waiter follows an entry to the front of its queue. position.go has its reads, and await.go its waits between them.
type waiter struct {
	entry
	queue     *localQueue // nil if the entry is exclusive
	isRefused bool        // whether the members had no room for its last watches
}

func (e entry) newWaiter() *waiter {
	w := &waiter{entry: e}
	if !e.mode.isExclusive() {
		w.queue = e.lease.client.queues.join(e)
	}
	return w
}

// awaitTurn waits until the entry holds the lock, and returns the revision at which it was last seen intact. Only a
// linearizable read grants the lock, because an event may be old by the time that a paused process sees it.
func (e entry) awaitTurn(ctx context.Context) (revision uint64, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(e.lease.ctx, func() { cancel(context.Cause(e.lease.ctx)) })()

	for w := e.newWaiter(); ; {
		p, err := w.findPosition(ctx)
		if err != nil || p.holds() {
			return p.revision, err
		}

		if err := w.awaitChange(ctx, p); err != nil && !isOutsideHistory(err) {
			return 0, err
		}
	}
}
