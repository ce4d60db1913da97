package quorate

import (
	"context"
	"sync"
)

// A removal ends a lease at its holder's request, at most once.
type removal struct {
	once sync.Once
	task *cleanUp
}

// run cancels the lease's context, starts remove in the background, and waits for it for at most the TTL. An earlier loss
// takes precedence over the result.
func (r *removal) run(ctx context.Context, l *lease, remove func(context.Context) error) error {
	// Tell the work first, because the removal hands a lock over.
	l.check()
	l.end(nil)
	r.once.Do(func() { r.task = l.client.startCleanUp(remove) })

	ctx, cancel := context.WithTimeout(ctx, l.ttl)
	defer cancel()
	err := r.task.result(ctx)

	if cause := context.Cause(l.ctx); isLoss(cause) {
		return cause
	}
	return err
}
