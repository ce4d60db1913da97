package quorate

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/metadata"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// hedgeDelay is how long a member may be silent before a call also asks another one.
	hedgeDelay = 200 * time.Millisecond

	// hedgeDelayPerByte lets a large request arrive on a link of 2 Mbit/s.
	hedgeDelayPerByte = 4 * time.Microsecond

	// writeTimeMin is the least time in which a write is retried. A retry that timed out would replace a definite
	// error with an unknown outcome.
	writeTimeMin = 100 * time.Millisecond

	// loginsMax is how often one call replaces a rejected token.
	loginsMax = 3

	// warningInterval is how long a call fails before the client logs that, and the time between two warnings.
	warningInterval = 10 * time.Second
)

// A plan says how to make a call. The zero value suits a linearizable read.
type plan struct {
	isWrite  bool          // an attempt without a response makes the outcome unknown
	isLocal  bool          // any member can answer without the leader
	isUrgent bool          // hedge even while the member answers other calls
	isLogin  bool          // send no token
	patience time.Duration // added to hedgeDelay
}

type response interface {
	GetHeader() *pb.Header
}

// call runs send on one member after another, until it succeeds, fails for good, or ctx ends. If a member is silent,
// the next attempt runs beside it, so send must be safe to repeat. All attempts have ended when call returns.
func (c *Client) call[T response](ctx context.Context, p plan, send func(context.Context, *member) (T, error)) (T, error) {
	attempts, cancel := context.WithCancel(ctx)
	r := &race[T]{
		client:   c,
		plan:     p,
		send:     send,
		began:    time.Now(),
		states:   make([]attemptState, len(c.members.all())),
		outcomes: make(chan outcome[T], 1),
	}

	value, err := r.run(attempts)
	cancel()
	r.drain()

	if err != nil {
		return value, withOutcome(err, p.isWrite && r.maybeApplied && !isFinalRefusal(err))
	}
	return value, nil
}

// A race is the state of one call. In each round, it tries every member at most once.
type race[T response] struct {
	client *Client
	plan   plan
	send   func(context.Context, *member) (T, error)
	began  time.Time

	states   []attemptState // by member
	outcomes chan outcome[T]
	newest   int // the member of the latest attempt

	rounds, hedges, logins int
	skipped                int    // the members of this round that belong to another cluster
	refusal                *Error // the result if this round ends without a success
	rejection              *Error // the result if no pending attempt succeeds
	failure                *Error // the most informative one so far
	maybeApplied           bool
}

type attemptState uint8

const (
	untried attemptState = iota
	pending
	failed
)

type outcome[T any] struct {
	member int
	token  string
	value  T
	err    *Error
}

func (r *race[T]) run(ctx context.Context) (T, error) {
	var none T

	wait, err := r.start(ctx)
	timer := time.NewTimer(wait)
	defer timer.Stop()

	for err == nil {
		select {
		case <-ctx.Done():
			return none, interrupted(ctx, r.failure)

		case <-r.client.closed.Done():
			return none, errClosed()

		case <-timer.C:
			wait, err = r.onTimer(ctx)

		case o := <-r.outcomes:
			r.record(o)
			if o.err == nil {
				r.onSuccess(o)
				return o.value, nil
			}
			wait, err = r.onFailure(ctx, o)
		}
		timer.Reset(wait)
	}
	return none, err
}

// start begins an attempt on the best member that is left, or ends the round. It returns the time until the next step.
func (r *race[T]) start(ctx context.Context) (time.Duration, error) {
	if ctx.Err() != nil {
		return 0, interrupted(ctx, r.failure)
	}
	if r.client.closed.Err() != nil {
		return 0, errClosed()
	}

	// Another member may accept the write that one has rejected, so the outcome is known only when all have responded.
	if r.rejection != nil && slices.Contains(r.states, pending) {
		return r.patience(), nil
	}
	if r.rejection != nil {
		return 0, r.rejection
	}

	if deadline, ok := ctx.Deadline(); ok && r.plan.isWrite && r.failure != nil && time.Until(deadline) < writeTimeMin {
		return writeTimeMin, nil
	}

	index := r.choose()
	if index < 0 {
		return r.endRound()
	}

	ctx, token, err := r.withMetadata(ctx)
	if err != nil {
		return 0, err
	}

	r.states[index] = pending
	r.newest = index
	go func() {
		m := r.client.members.all()[index]
		value, err := r.send(ctx, m)

		o := outcome[T]{member: index, token: token, value: value}
		if err != nil {
			o.err = fromStatus(err, m.endpoint, true)
		}
		r.outcomes <- o
	}()
	return r.patience(), nil
}

// choose returns the best member that this round has not tried, or -1.
func (r *race[T]) choose() int {
	members := r.client.members.all()
	for len(r.states) < len(members) {
		r.states = append(r.states, untried)
	}

	best, bestRank := -1, int64(0)
	for index, m := range members {
		if rank := m.rank(!r.plan.isLocal); r.states[index] == untried && (best < 0 || rank < bestRank) {
			best, bestRank = index, rank
		}
	}
	return best
}

func (r *race[T]) withMetadata(ctx context.Context) (_ context.Context, token string, err error) {
	// This replaces the caller's metadata, which may hold credentials for another service.
	fields := metadata.MD{}
	if id := r.client.clusterID.Load(); id != 0 {
		fields.Set("x-quorate-cluster-id", strconv.FormatUint(id, 10))
	}

	if r.client.secret != nil && !r.plan.isLogin {
		if token, err = r.client.token.get(ctx, r.client, r.client.newToken); err != nil {
			return nil, "", err
		}
		fields.Set("authorization", "Bearer "+token)
	}
	return metadata.NewOutgoingContext(ctx, fields), token, nil
}

// patience grows with each hedge, so that a slow cluster does not get every call from every member.
func (r *race[T]) patience() time.Duration {
	if r.plan.isUrgent {
		return hedgeDelay
	}
	return (hedgeDelay + r.plan.patience) << min(r.hedges, 2)
}

func (r *race[T]) endRound() (time.Duration, error) {
	if r.refusal != nil {
		return 0, r.refusal
	}

	for index, state := range r.states {
		if state == failed {
			r.states[index] = untried
		}
	}
	r.skipped = 0
	r.rounds++

	c := r.client
	if r.failure != nil && time.Since(r.began) > warningInterval && !isRecent(c.warnedAt.Load(), warningInterval) {
		c.warnedAt.Store(uptime())
		c.config.Logger.Warn("quorate: waiting for the cluster", "reason", r.failure.Reason, "error", r.failure.Message)
	}
	return backoff(r.rounds - 1), nil
}

func (r *race[T]) onTimer(ctx context.Context) (time.Duration, error) {
	if r.states[r.newest] == pending {
		// A member that answers other calls is only busy, and a hedge would add to its load.
		m := r.client.members.all()[r.newest]
		if !r.plan.isUrgent && isRecent(m.answeredAt.Load(), r.patience()) {
			return r.patience(), nil
		}

		m.noteFailure(m.errSilent())
		r.failure = cmp.Or(r.failure, m.errSilent())
		r.hedges++
		r.client.spawn(func() { m.probe(r.client.closed) })
	}
	return r.start(ctx)
}

func (r *race[T]) record(o outcome[T]) {
	r.states[o.member] = failed
	if o.err == nil || o.err.MaybeApplied {
		r.maybeApplied = true
	}
}

func (r *race[T]) onSuccess(o outcome[T]) {
	r.client.learn(o.value.GetHeader())
	if !r.plan.isLocal && !r.plan.isLogin {
		r.client.members.all()[o.member].noteAnswer()
	}
}

func (r *race[T]) onFailure(ctx context.Context, o outcome[T]) (time.Duration, error) {
	// The caller's own deadline says nothing about the member.
	if ctx.Err() != nil && o.err.Reason == "connection" {
		return 0, interrupted(ctx, r.failure)
	}
	if r.failure == nil || r.failure.Reason == "connection" || o.err.Reason != "connection" {
		r.failure = o.err
	}

	switch o.err.remedy {
	case giveUp:
		if !r.plan.isWrite || isFinalRefusal(o.err) {
			return 0, o.err
		}
		r.rejection = o.err
		return r.start(ctx)

	case logIn:
		r.logins++
		if o.token == "" || r.logins > loginsMax {
			return 0, o.err
		}
		r.client.token.discard(o.token)
		r.states[o.member] = untried
		return r.start(ctx)

	case backOff:
		r.rounds++
		return o.err.retryAfter + backoff(r.rounds-1), nil

	case askEachOnce:
		r.refusal = o.err

	case skipMember:
		r.skipped++
		if r.skipped == len(r.client.members.all()) {
			return 0, o.err
		}
	}

	r.client.members.all()[o.member].noteFailure(o.err)
	return r.start(ctx)
}

// drain waits for the attempts that were cancelled, because they too may have been applied.
func (r *race[T]) drain() {
	for index := range r.states {
		for r.states[index] == pending {
			o := <-r.outcomes
			r.record(o)

			if unused, ok := any(o.value).(interface{ hangUp() }); ok && o.err == nil {
				unused.hangUp()
			}
		}
	}
}

// isFinalRefusal reports whether err proves that no attempt of a write is applied. These errors come from the state
// machine, which would have returned the stored response if an earlier attempt had succeeded.
func isFinalRefusal(err error) bool {
	return failedWith(err, "lock_lost") || failedWith(err, "lease_not_found") || failedWith(err, "lease_exists")
}
