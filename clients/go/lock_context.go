package quorate

import "context"

// Context returns a context that is cancelled before the lease can expire, and when the holder lets go. It also ends
// within about two seconds if an operator deletes or overwrites the holder's key. After a loss, [context.Cause] matches
// [ErrLockLost], and says what has happened.
//
// Its methods read the clock, so Err reports a loss even just after the process was paused. A context that is derived
// from it learns of that loss a moment later, so check this one before each step of the work, or use [Lock.Join].
//
// It has the values of the context that acquired the lock, but not its deadline or cancellation.
func (h *hold) Context() context.Context {
	return h.lease.checked()
}

// Join returns a context that ends when ctx or the holder's own context does, for example at a shutdown or a loss. It
// has the values and the deadline of ctx, and reads the clock as [Lock.Context] does. Call stop once the work has ended.
//
// If ctx belongs to other locks, leaderships or leases, or is derived from their contexts, the result checks those too.
func (h *hold) Join(ctx context.Context) (_ context.Context, stop context.CancelFunc) {
	return h.lease.join(ctx)
}

// checked returns the lease's context, which reads the clock.
func (l *lease) checked() context.Context {
	return checkedContext{l.ctx, func() {
		l.check()

		// Another goroutine may still be cancelling the derived contexts. A second cancellation waits for that.
		if l.ctx.Err() != nil {
			l.end(nil)
		}
	}}
}

func (l *lease) join(ctx context.Context) (_ context.Context, stop context.CancelFunc) {
	held := l.checked()
	joined, cancel := context.WithCancelCause(ctx)

	// ctx.Err would not read the clock through a derived context, such as one with a timeout.
	outer, hasOuter := ctx.Value(nearestChecked{}).(checkedContext)

	check := func() {
		if hasOuter {
			outer.check()
		}
		if held.Err() != nil {
			cancel(context.Cause(held))
		}
	}
	detach := context.AfterFunc(held, check)

	return checkedContext{joined, check}, func() {
		detach()
		cancel(nil)
	}
}

// A checkedContext runs check whenever it is consulted. When a paused process resumes, the holder's work may run before
// the timer that would cancel it.
type checkedContext struct {
	context.Context
	check func()
}

// nearestChecked is the key under which a context has the nearest checkedContext among itself and its ancestors.
type nearestChecked struct{}

func (c checkedContext) Value(key any) any {
	if _, ok := key.(nearestChecked); ok {
		return c
	}
	return c.Context.Value(key)
}

func (c checkedContext) Done() <-chan struct{} {
	c.check()
	return c.Context.Done()
}

func (c checkedContext) Err() error {
	c.check()
	return c.Context.Err()
}
