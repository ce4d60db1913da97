package quorate

import (
	"cmp"
	"context"
	"slices"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// writeTimeMin is the least time in which a write is retried. A retry that timed out would replace a definite
	// error with an unknown outcome.
	writeTimeMin = 100 * time.Millisecond

	// quotaWait is how long a call waits for a lease or a watch to become free before it fails with "overloaded".
	quotaWait = 5 * time.Second

	// warningInterval is how long a call fails before the client logs that, and the time between two warnings.
	warningInterval = 10 * time.Second
)

// A plan says how to make a call. The zero value suits a linearizable read.
type plan struct {
	lane         lane
	route        route
	isWrite      bool // an attempt without a response makes the outcome unknown
	maybeApplied bool // an earlier call has sent the same write
}

type response interface {
	GetHeader() *pb.Header
}

// call runs send on one member after another, until it succeeds, fails for good, or ctx ends. If a member is late,
// the next attempt runs beside it, so send must be safe to repeat. All attempts have ended when call returns.
func (c *Client) call[T response](ctx context.Context, p plan, send func(context.Context, *member) (T, error)) (T, error) {
	attempts, cancel := context.WithCancel(ctx)
	r := &race[T]{client: c, plan: p, send: send, began: uptime(), outcomes: make(chan outcome[T], 1)}

	value, err := r.run(attempts)
	cancel()
	r.drain()

	if err != nil {
		return value, withOutcome(err, p.isWrite && (p.maybeApplied || r.maybeApplied) && !isFinalRefusal(err))
	}
	return value, nil
}

// A race is the state of one call. In each round, it tries every member at most once. It has no timer: the members'
// monitors tell it when to hedge, and the client's back-offs when to begin the next round.
type race[T response] struct {
	client *Client
	plan   plan
	send   func(context.Context, *member) (T, error)
	began  int64

	states   []attemptState // by member
	outcomes chan outcome[T]
	newest   int // the member of the latest attempt

	// These channels prompt the next attempt. Those that do not apply are nil.
	hedges, overtaken, resumed <-chan struct{}

	// silenced ends the wait for the attempts that are pending after a rejection.
	silenced <-chan struct{}

	rounds, logins int
	skipped        int      // the members of this round that belong to another cluster
	misrouted      int      // those that do not match the route
	refusal        *Error   // the result if this round ends without a success
	rejection      *Error   // the result if no pending attempt succeeds
	failure        *Error   // the most informative one so far
	limit          *backoff // that of the last limit that the call has met
	maybeApplied   bool
}

type attemptState uint8

const (
	untried attemptState = iota
	pending
	failed
)

func (r *race[T]) run(ctx context.Context) (T, error) {
	var none T

	err := r.start(ctx)
	for err == nil {
		select {
		case <-ctx.Done():
			return none, r.errInterrupted(ctx)

		case <-r.client.closed.Done():
			return none, errClosed()

		case <-r.hedges:
			err = r.hedge(ctx)

		case <-r.overtaken:
			r.overtaken = nil
			err = r.hedge(ctx)

		case <-r.resumed:
			r.resumed = nil
			err = r.start(ctx)

		case <-r.silenced:
			return none, r.rejection

		case o := <-r.outcomes:
			r.record(o)
			if o.err == nil {
				r.onSuccess(o)
				return o.value, nil
			}
			err = r.onFailure(ctx, o)
		}
	}
	return none, err
}

// start begins an attempt on the best member that is left, or ends the round.
func (r *race[T]) start(ctx context.Context) error {
	if ctx.Err() != nil {
		return r.errInterrupted(ctx)
	}
	if r.client.closed.Err() != nil {
		return errClosed()
	}

	// Another member may accept the write that one has rejected, so the outcome is known only when all have responded.
	if r.rejection != nil {
		index := slices.Index(r.states, pending)
		if index < 0 {
			return r.rejection
		}
		r.silenced = r.client.members.all()[index].silenced.next()
	}

	deadline, hasDeadline := ctx.Deadline()
	isTooLate := hasDeadline && r.plan.isWrite && r.failure != nil && time.Until(deadline) < writeTimeMin
	if r.rejection != nil || r.resumed != nil || isTooLate {
		r.hedges, r.overtaken = nil, nil
		return nil
	}

	index := r.choose()
	if index < 0 {
		return r.endRound(ctx)
	}

	ctx, token, err := r.client.withMetadata(ctx, r.plan.lane)
	if err != nil {
		return err
	}

	m := r.client.members.all()[index]
	b := m.beginAttempt(r.plan.lane)
	r.states[index], r.newest = pending, index
	r.hedges, r.overtaken = b.hedges, b.overtaken.next()

	go func() {
		o := outcome[T]{member: index, began: uptime(), token: token}
		value, err := r.send(ctx, m)
		if o.value = value; err != nil {
			o.err = r.client.failureOf(err, m.endpoint, true)
		}

		b.end(o.err, ctx.Err() != nil)
		r.outcomes <- o
	}()
	return nil
}

// choose returns the best member that this round has not tried, or -1.
func (r *race[T]) choose() int {
	members := r.client.members.all()
	r.states = append(r.states, make([]attemptState, len(members)-len(r.states))...)

	best, bestRank := -1, int64(0)
	for index, m := range members {
		if rank := r.plan.rank(m); r.states[index] == untried && (best < 0 || rank < bestRank) {
			best, bestRank = index, rank
		}
	}
	return best
}

func (r *race[T]) hedge(ctx context.Context) error {
	r.failure = cmp.Or(r.failure, r.client.members.all()[r.newest].errSilent())
	return r.start(ctx)
}

func (r *race[T]) endRound(ctx context.Context) error {
	if r.refusal != nil {
		return r.refusal
	}
	r.skipped = 0

	// If every member has an attempt pending, there is nothing to repeat until one of them fails.
	if slices.Contains(r.states, failed) {
		r.pause(ctx, r.client.backoffs.lanes[r.plan.lane], 0)
	}
	r.warnIfSlow()
	return nil
}

// pause begins a new round once b allows it. Pending attempts can still succeed in the meantime.
func (r *race[T]) pause(ctx context.Context, b *backoff, retryAfter time.Duration) {
	if r.resumed != nil {
		return
	}

	for index, state := range r.states {
		if state == failed {
			r.states[index] = untried
		}
	}

	r.skipped, r.misrouted = 0, 0

	resumed, rounds := make(chan struct{}), r.rounds
	r.hedges, r.overtaken, r.resumed = nil, nil, resumed
	r.rounds++

	// A quota that stays full gives few calls a turn, so each one makes its last attempt without waiting for that.
	cancel := context.CancelFunc(func() {})
	if b == r.limit && r.failure.isQuota() {
		ctx, cancel = context.WithTimeout(ctx, max(retryAfter, quotaWait-time.Duration(uptime()-r.began)))
	}

	go func() {
		defer cancel()
		b.wait(ctx, rounds, retryAfter)
		close(resumed)
	}()
}

func (r *race[T]) warnIfSlow() {
	c := r.client
	if r.failure != nil && !isRecent(r.began, warningInterval) && !isRecent(c.warnedAt.Load(), warningInterval) {
		c.warnedAt.Store(uptime())
		c.config.Logger.Warn("quorate: waiting for the cluster", "reason", r.failure.Reason, "error", r.failure.Message)
	}
}
