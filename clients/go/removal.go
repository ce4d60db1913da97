package quorate

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// A removal ends a lease at its holder's request, at most once.
type removal struct {
	once  sync.Once
	cause error // identifies the contexts that this removal has cancelled
	task  *cleanUp
}

// run cancels the lease's context, starts remove in the background, and waits for it for at most the TTL. An earlier loss
// takes precedence over the result.
func (r *removal) run(ctx context.Context, l *lease, remove func(context.Context) error) error {
	// Tell the work first, because the removal hands a lock over.
	l.check()
	r.once.Do(func() {
		r.cause = fmt.Errorf("%w: released by its holder", context.Canceled)
		l.end(r.cause)
		r.task = l.client.startCleanUp(remove)
	})

	err := r.await(ctx, l.ttl)

	if cause := context.Cause(l.ctx); isLoss(cause) {
		return cause
	}
	return err
}

// await waits for the task until ctx ends, or for at most limit. The holder may pass the context of its work, which the
// removal itself cancels. In that case, only the deadline of ctx applies.
func (r *removal) await(ctx context.Context, limit time.Duration) error {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	err := r.task.result(limited)
	if err == nil || context.Cause(limited) != r.cause {
		return err
	}

	deadline, _ := limited.Deadline()
	detached, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
	defer cancel()
	return r.task.result(detached)
}
