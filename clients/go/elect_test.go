package quorate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestWhatElectDoesAfterTheFirstTerm(t *testing.T) {
	own := errors.New("the work's own error")
	invalid := errInvalid("a mistake")

	type work func(context.Context, *Client, *Leadership) error
	returns := func(err error) work { return func(context.Context, *Client, *Leadership) error { return err } }
	breakLock := func(ctx context.Context, c *Client, l *Leadership) { must(c.Delete(ctx, l.Guard().Key)) }

	for what, row := range map[string]struct {
		first work
		terms int
		want  error
	}{
		"finished":        {returns(nil), 1, nil},
		"own error":       {returns(own), 1, own},
		"mistake":         {returns(invalid), 1, invalid},
		"full disk":       {returns(fmt.Errorf("wrapped: %w", &Error{Reason: ReasonNoSpace})), 2, nil},
		"full index":      {returns(&Error{Reason: ReasonTooLarge, limitKind: limitCluster}), 2, nil},
		"unknown outcome": {returns(&Error{Reason: ReasonDeadline, MaybeApplied: true}), 2, nil},
		"resigned":        {func(ctx context.Context, _ *Client, l *Leadership) error { return l.Resign(ctx) }, 2, nil},

		"paused": {func(ctx context.Context, _ *Client, l *Leadership) error {
			expire(l.lease)
			if ctx.Err() == nil || !errors.Is(context.Cause(ctx), ErrLockLost) {
				panic("the context has outlived the leadership")
			}
			return nil
		}, 2, nil},

		"broken": {func(ctx context.Context, c *Client, l *Leadership) error {
			breakLock(context.WithoutCancel(ctx), c, l)
			<-ctx.Done()
			return ctx.Err()
		}, 2, nil},

		"fenced by another system": {func(ctx context.Context, c *Client, l *Leadership) error {
			breakLock(context.WithoutCancel(ctx), c, l)
			return own
		}, 2, nil},
	} {
		t.Run(what, func(t *testing.T) {
			ctx, client, name := begin(t)
			var tokens []int64
			err := client.Elect(ctx, name, "", func(ctx context.Context, l *Leadership) error {
				if tokens = append(tokens, l.Token()); len(tokens) == 1 {
					return row.first(ctx, client, l)
				}
				equal(t, tokens[1] > tokens[0], true)
				return nil
			}, lasting)

			equal(t, err, row.want)
			equal(t, len(tokens), row.terms)
			is(t, errorOf(client.Leader(ctx, name)), ErrNoLeader)
		})
	}
}

func TestAtAShutdownElectResignsAfterTheWorkAndTheCommandTakesOver(t *testing.T) {
	ctx, client, name := begin(t)
	shutdown, shutDown := context.WithCancel(ctx)
	defer shutDown()
	var successor func() ([]byte, error)

	err := client.Elect(shutdown, name, "go", func(work context.Context, l *Leadership) error {
		successor = inBackground(shared.Command("elect", "--ttl=1h", name, "shell", "--", "echo", "elected").Output)
		waitForQueue(t, client, name, 2)

		// A candidate that only waits leaves the queue.
		standby := inBackground(func() (bool, error) { return false, client.Elect(shutdown, name, "standby", nil, lasting) })
		waitForQueue(t, client, name, 3)
		shutDown()
		is(t, errorOf(standby()), context.Canceled)

		<-work.Done()
		equal(t, must(client.Leader(ctx, name)), Leader{Value: "go", Token: l.Token()})
		return nil
	}, lasting)

	is(t, err, context.Canceled)
	equal(t, string(must(successor())), "elected\n")
	waitForQueue(t, client, name, 0)
}

func TestALoopRetriesOnlyWhatCanHealAndLogsItsKeyAsAnAttribute(t *testing.T) {
	ctx, _, _ := begin(t)
	lines := make(logLines, 100)
	client := connectWith(t, Config{Endpoints: shared.Endpoints, Logger: slog.New(slog.NewTextHandler(lines, nil))})
	failures := []error{&Error{Reason: ReasonNoSpace}, &Error{Reason: ReasonOverloaded}, &Error{Reason: ReasonPermissionDenied}, nil}

	hasReason(t, client.persist(ctx, "test", slog.String("key", "a\nb"), mayHeal, func(context.Context) (err error) {
		err, failures = failures[0], failures[1:]
		return err
	}), ReasonPermissionDenied)
	equal(t, strings.Contains(<-lines, `msg="quorate: cannot test: trying again" key="a\nb" reason=no_space`), true)
}
