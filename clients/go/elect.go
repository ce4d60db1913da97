package quorate

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"
)

// Elect stays in the election name, and runs work whenever this process leads. It publishes value to the observers, as
// [Client.Campaign] does.
//
// The context of work ends when the leadership or ctx does. It is that of [Leadership.Join], so its Err reports a loss even
// just after the process was paused. work must then return. It can be paused again after any check, so guard its writes.
//
// Elect resigns only after work has returned, and then goes on as follows:
//
//   - If ctx has ended, it returns an error that matches ctx.Err(), or else work's own failure.
//   - If the leadership was lost, or work has resigned, it campaigns again, whatever work has returned.
//   - If work has failed with an error of this client that can pass, such as a timeout, a full disk or an unknown outcome,
//     it campaigns again too. Wrap such errors with %w.
//   - Otherwise it returns the result of work.
//
// A campaign waits through outages and a full disk. It fails only if it cannot succeed, for example without a permission.
//
// To run a periodic job on one process, put its ticker inside work. A new leader does not know when the job ran last, so if
// that matters, store the time with a guarded put, and read it at the start of work.
func (c *Client) Elect(
	ctx context.Context, name, value string, work func(context.Context, *Leadership) error, options ...LockOption,
) error {
	for shortTerms := 0; ; shortTerms++ {
		var l *Leadership
		err := c.persist(ctx, "campaign", slog.String("election", name), mayHeal, func(ctx context.Context) (err error) {
			l, err = c.Campaign(ctx, name, value, options...)
			return err
		})
		if err != nil {
			return err
		}

		elected := time.Now()
		hasEnded, err := l.serve(ctx, work)
		switch {
		case ctx.Err() != nil && (err == nil || hasEnded || mayHeal(err)):
			return withOutcome(interrupted(ctx, nil), errors.Is(err, ErrUnknownOutcome))
		case ctx.Err() != nil, !hasEnded && !mayHeal(err):
			return err
		}

		if c.closing.Err() != nil {
			return errClosed()
		}
		c.config.Logger.Warn("quorate: no longer the leader: campaigning again", "election", name, "error", err)

		// Only work that keeps failing soon after the election is restarted more and more slowly.
		if time.Since(elected) > l.lease.ttl {
			shortTerms = 0
		}
		if !sleep(ctx, pauseAfter(shortTerms)) {
			return interrupted(ctx, nil)
		}
	}
}

// serve runs work for one term, and resigns. It also reports whether the leadership has ended before the work.
func (l *Leadership) serve(ctx context.Context, work func(context.Context, *Leadership) error) (hasEnded bool, err error) {
	joined, stop := l.Join(ctx)
	defer stop()

	// This also runs if work panics.
	defer func() {
		resigned := l.Resign(ctx)
		if ctx.Err() != nil {
			l.removal.task.await()
		}

		// Another system may have rejected the token before this process knew of the loss.
		hasEnded = hasEnded || err != nil && errors.Is(resigned, ErrLockLost)
	}()

	if joined.Err() == nil {
		err = work(joined, l)
	}

	if held := l.Context(); held.Err() != nil {
		return true, cmp.Or(err, context.Cause(held))
	}
	return false, err
}
