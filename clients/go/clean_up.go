package quorate

import (
	"context"
	"time"
)

// cleanUpWait is how long a caller waits for a clean-up. If that fails, the lease in question expires by itself.
const cleanUpWait = time.Second

// A cleanUp is a call that goes on without its caller, such as the release of a lock.
type cleanUp struct {
	done chan struct{}
	err  error // set before done is closed
}

// startCleanUp runs f in the background. Close gives it a moment to finish.
func (c *Client) startCleanUp(f func(context.Context) error) *cleanUp {
	if !c.delayClose() {
		task := &cleanUp{done: make(chan struct{}), err: errClosed()}
		close(task.done)
		return task
	}

	defer c.cleanUps.Done()
	return c.goCleanUp(f)
}

// delayClose makes Close wait for c.cleanUps.Done. It returns false instead if Close has begun.
func (c *Client) delayClose() bool {
	c.mutex.RLock()
	defer c.mutex.RUnlock()

	if c.closing.Err() != nil {
		return false
	}
	c.cleanUps.Add(1)
	return true
}

// goCleanUp is like startCleanUp, but also works while Close is waiting. The caller must have delayed Close.
func (c *Client) goCleanUp(f func(context.Context) error) *cleanUp {
	task := &cleanUp{done: make(chan struct{})}
	c.cleanUps.Go(func() {
		task.err = f(context.Background())
		close(task.done)
	})
	return task
}

// untilClosing returns a context that also ends when Close begins, for a call that has delayed Close.
func (c *Client) untilClosing(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	detach := context.AfterFunc(c.closing, func() { cancel(ErrClosed) })

	return ctx, func() {
		detach()
		cancel(nil)
	}
}

// result waits for the task. If ctx ends first, the task continues, so its outcome is unknown.
func (task *cleanUp) result(ctx context.Context) error {
	select {
	case <-task.done:
		return task.err
	case <-ctx.Done():
		return withOutcome(interrupted(ctx, nil), true)
	}
}

func (task *cleanUp) await() {
	select {
	case <-task.done:
	case <-time.After(cleanUpWait):
	}
}
