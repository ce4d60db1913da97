package quorate

import (
	"context"
	"errors"
	"log/slog"
)

// persist repeats a step of a long-running loop, such as a candidate or a mirror, while it fails with errors that mayHeal
// accepts. Calls wait through outages by themselves, so these are errors that an operator must fix, such as a full disk.
// All loops of a client share one back-off.
//
// The warning names what the loop does, which must be a constant, because loggers escape only attributes such as subject.
func (c *Client) persist(
	ctx context.Context, what string, subject slog.Attr, mayHeal func(error) bool, step func(context.Context) error,
) error {
	var logged Reason
	for rounds := 0; ; rounds++ {
		err := step(ctx)
		if err == nil && rounds > 0 {
			c.backoffs.loops.noteRecovery()
		}
		if err == nil || ctx.Err() != nil || !mayHeal(err) {
			return err
		}

		// Warn only when the reason changes.
		last, _ := errors.AsType[*Error](err)
		if last != nil && last.Reason != logged {
			logged = last.Reason
			c.config.Logger.Warn("quorate: cannot "+what+": trying again", subject, "reason", last.Reason, "error", last.Message)
		}

		c.backoffs.loops.wait(ctx, rounds, 0)
		if ctx.Err() != nil {
			return interrupted(ctx, last)
		}
	}
}

// mayHeal reports whether err comes from the cluster's state rather than from a mistake of the program, so that a new
// attempt may succeed. crates/types/src/error_class.rs has the same rule.
func mayHeal(err error) bool {
	if errors.Is(err, ErrClosed) {
		return false
	}
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return isLoss(err)
	}

	switch e.Reason {
	case ReasonTooLarge:
		return e.limitKind == limitCluster

	case ReasonCanceled, ReasonDeadline, ReasonConnection, ReasonUnknownOutcome, ReasonOverloaded,
		ReasonNoLeader, ReasonNoQuorum, ReasonNotLeader, ReasonNotReady, ReasonShuttingDown, ReasonStopped, ReasonRemoved,
		ReasonWrongRoute, ReasonLeaseExpired, ReasonTooStale, ReasonWaitTimeout, ReasonFutureRevision,
		ReasonCompacted, ReasonLockLost, ReasonLeaseNotFound, ReasonSessionExpired, ReasonSessionSeq,
		ReasonNoSpace, ReasonAlarm:
		return true
	}
	return false
}
