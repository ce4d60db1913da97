package quorate

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// successesPerRetry is the retry budget under overload: beyond the paced retries, this many successes pay for one.
	successesPerRetry = 8

	// After this many pauses, they have reached their full length.
	stalledPauses = 5

	// limitsMax bounds the limits that get a back-off of their own. Members have fewer, and any others share one.
	limitsMax = 64
)

// pauseAfter returns the pause after this many earlier pauses: up to 20 ms at first, and up to 500 ms in the end.
func pauseAfter(pauses int) time.Duration {
	full := min(20*time.Millisecond<<min(pauses, stalledPauses), 500*time.Millisecond)
	return full - rand.N(full/4)
}

// A backoff paces the calls that have failed for the same cause. One of them retries after each pause, so the load on
// the cluster does not depend on their number.
type backoff struct {
	turn      chan struct{} // held by the call that waits out the current pause
	pauses    atomic.Int64
	passes    chan struct{} // lets one call retry at once
	recovered signal        // lets all calls retry
}

func newBackoff() *backoff {
	return &backoff{turn: make(chan struct{}, 1), passes: make(chan struct{})}
}

// wait returns when the caller may retry, or when ctx ends. rounds counts the caller's earlier waits.
func (b *backoff) wait(ctx context.Context, rounds int, retryAfter time.Duration) {
	// A call that keeps failing while others succeed must slow down too.
	earliest := time.Now().Add(pauseAfter(rounds))
	recovered := b.recovered.next()

	var paused <-chan time.Time
	for turn := b.turn; ; turn = nil {
		select {
		case turn <- struct{}{}:
			defer func() { <-b.turn }()
			paused = time.After(retryAfter + pauseAfter(int(b.pauses.Add(1)-1)))
			continue

		case <-recovered:
			sleep(ctx, time.Until(earliest))
		case <-paused:
		case <-b.passes:
		case <-ctx.Done():
		}
		return
	}
}

// isStalled reports whether calls have been failing for about a second, and one of them is about to retry.
func (b *backoff) isStalled() bool {
	return b.pauses.Load() > stalledPauses && len(b.turn) > 0
}

func (b *backoff) noteRecovery() {
	if b.pauses.Load() != 0 {
		b.pauses.Store(0)
	}
	b.recovered.fire()
}

// noteRoom records that a retry has passed a limit. Releasing all calls would fill the limit again, so their number
// doubles for as long as they succeed.
func (b *backoff) noteRoom() {
	b.pauses.Store(0)
	notify(b.passes)
	notify(b.passes)
}

// backoffs has a client's back-offs: one for each lane while the cluster is unavailable, and one for each limit that it
// has reached. The calls at a limit that stays full then delay no others.
type backoffs struct {
	lanes     [laneCount]*backoff
	loops     *backoff // for long-running loops that wait for an operator
	successes atomic.Uint64

	mutex  sync.Mutex
	limits map[string]*backoff
}

func newBackoffs() *backoffs {
	all := &backoffs{loops: newBackoff(), limits: map[string]*backoff{}}
	for lane := range laneCount {
		all.lanes[lane] = newBackoff()
	}
	return all
}

func (all *backoffs) ofLimit(name string) *backoff {
	all.mutex.Lock()
	defer all.mutex.Unlock()

	if all.limits[name] == nil && len(all.limits) >= limitsMax {
		name = ""
	}
	if all.limits[name] == nil {
		all.limits[name] = newBackoff()
	}
	return all.limits[name]
}

// noteSuccess records that the cluster has served a call of this lane. limit is the back-off of the last limit that the
// call has met, or nil.
func (all *backoffs) noteSuccess(lane lane, limit *backoff) {
	all.lanes[lane].noteRecovery()

	if limit != nil {
		limit.noteRoom()
	}

	if all.successes.Add(1)%successesPerRetry == 0 {
		all.mutex.Lock()
		defer all.mutex.Unlock()

		for _, b := range all.limits {
			notify(b.passes)
		}
	}
}
