package quorate

import (
	"cmp"
	"context"

	"quorate.invalid/quorate/internal/pb"
)

// loginsMax is how often one call replaces a rejected token.
const loginsMax = 3

// An outcome is the result of one attempt of a call.
type outcome[T any] struct {
	member int
	began  int64
	token  string
	value  T
	err    *Error
}

func (r *race[T]) record(o outcome[T]) {
	r.states[o.member] = failed
	if o.err == nil || o.err.MaybeApplied {
		r.maybeApplied = true
	}
}

func (r *race[T]) onSuccess(o outcome[T]) {
	c, members := r.client, r.client.members.all()
	c.learn(o.value.GetHeader())
	members[o.member].id.Store(o.value.GetHeader().GetMemberId())
	c.backoffs.noteSuccess(r.plan.lane, r.limit)
	if r.plan.lane == leaderLane || r.plan.lane == renewalLane {
		members[o.member].noteAnswer()
	}

	// A member that has answered nothing during a whole call to another is the cause of the delay.
	for index, state := range r.states {
		if b := &members[index].backlogs[r.plan.lane]; state == pending && b.answeredAt.Load() < o.began {
			b.overtaken.fire()
		}
	}
}

func (r *race[T]) onFailure(ctx context.Context, o outcome[T]) error {
	// The caller's own deadline says nothing about the member.
	if ctx.Err() != nil && o.err.Reason == ReasonConnection {
		return r.errInterrupted(ctx)
	}
	if o.err.remedy == reroute {
		return r.onWrongRoute(ctx, o)
	}
	if r.failure == nil || r.failure.Reason == ReasonConnection || r.failure.remedy == reroute || o.err.Reason != ReasonConnection {
		r.failure = o.err
	}

	// Only a cluster that serves can give these responses.
	if isFinalRefusal(o.err) || o.err.Reason == ReasonSessionExpired || o.err.isSessionFull() {
		r.client.backoffs.noteSuccess(r.plan.lane, r.limit)
	}

	switch o.err.remedy {
	case giveUp:
		if !r.plan.isWrite || isFinalRefusal(o.err) {
			return o.err
		}
		r.rejection = o.err
		return r.start(ctx)

	case logIn:
		r.logins++
		if o.token == "" || r.logins > loginsMax {
			return o.err
		}
		r.client.token.discard(o.token)
		r.states[o.member] = untried
		return r.start(ctx)

	case backOff:
		if o.err.limitKind == limitMember && r.choose() >= 0 {
			return r.start(ctx)
		}
		if o.err.isQuota() && r.limit != nil && !isRecent(r.began, quotaWait) {
			r.rejection = o.err
			return r.start(ctx)
		}

		r.limit = r.client.backoffs.ofLimit(o.err.limit)
		if r.plan.lane == renewalLane {
			r.pause(ctx, r.client.backoffs.lanes[renewalLane], 0)
		} else {
			r.pause(ctx, r.limit, o.err.retryAfter)
		}
		r.warnIfSlow()
		return nil

	case askEachOnce:
		r.refusal = o.err

	case skipMember:
		r.skipped++
	}

	members := r.client.members.all()
	r.client.noteFailure(members[o.member], o.err)
	if r.skipped == len(members) {
		return o.err
	}

	// During an outage, other calls are already asking the remaining members.
	b := r.client.backoffs.lanes[r.plan.lane]
	if r.rounds == 0 && o.err.remedy == retry && o.err.isUnableToServe() && b.isStalled() {
		r.pause(ctx, b, 0)
		return nil
	}
	return r.start(ctx)
}

// onWrongRoute moves on to the next member. The one that has refused is healthy, so other calls keep using it.
func (r *race[T]) onWrongRoute(ctx context.Context, o outcome[T]) error {
	members := r.client.members.all()
	members[o.member].id.Store(o.err.have)
	r.failure = cmp.Or(r.failure, o.err)

	// An election can make any member the leader, but waiting does not help the other routes.
	r.misrouted++
	if r.misrouted+r.skipped == len(members) && r.plan.route.role != pb.Route_LEADER {
		return &Error{Reason: ReasonWrongRoute, Message: "no endpoint matches the route: " + o.err.Message, RequestID: o.err.RequestID}
	}
	return r.start(ctx)
}

// errInterrupted names the failure that the call was retrying, or else the one that delays other calls too.
func (r *race[T]) errInterrupted(ctx context.Context) error {
	if r.failure == nil && len(r.states) > 0 && r.states[r.newest] == pending {
		if m := r.client.members.all()[r.newest]; m.failedAt.Load() > r.began {
			return interrupted(ctx, m.failure.Load())
		}
	}
	return interrupted(ctx, r.failure)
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
	return failedWith(err, ReasonLockLost) || failedWith(err, ReasonLeaseNotFound) || failedWith(err, ReasonLeaseExists)
}
