package quorate

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Timers stop while the machine is suspended, so the renewer also reads the clock at this interval.
	clockCheckInterval = 250 * time.Millisecond

	// batchTimeMax ends a batch of long leases that gets no response. Later batches have repeated it by then.
	batchTimeMax = 30 * time.Second
)

// A renewer has the one loop that renews a client's leases, and that ends those whose deadline has passed.
type renewer struct {
	client    *Client
	wake      chan struct{}
	isFailing atomic.Bool // whether the last attempt of any batch has failed as a whole

	mutex  sync.Mutex
	leases map[*lease]struct{}
}

func newRenewer(c *Client) *renewer {
	return &renewer{client: c, wake: make(chan struct{}, 1), leases: map[*lease]struct{}{}}
}

func (r *renewer) add(l *lease) {
	r.mutex.Lock()
	defer r.mutex.Unlock()

	// The loop may have ended all leases already.
	if r.client.closed.Err() != nil {
		l.end(ErrClosed)
		return
	}

	if len(r.leases) == 0 || l.ttl/renewalsPerTTL < clockCheckInterval {
		notify(r.wake)
	}
	r.leases[l] = struct{}{}
}

// run returns when the client is closed.
func (r *renewer) run() {
	defer r.endAll()
	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		select {
		case <-timer.C:
		case <-r.wake:
		case <-r.client.closed.Done():
			return
		}

		// A batch that hangs must not delay the next.
		batch, wait := r.step(time.Now())
		if len(batch) > 0 {
			r.client.spawn(func() { r.renew(batch) })
		}
		if wait > 0 {
			timer.Reset(wait)
		}
	}
}

// step returns the leases to renew now, and the time until the next step, which is 0 if no lease is left.
func (r *renewer) step(now time.Time) (batch []*lease, wait time.Duration) {
	r.mutex.Lock()
	defer r.mutex.Unlock()

	isAnyDue := false
	for l := range r.leases {
		if l.ctx.Err() != nil {
			delete(r.leases, l)
		} else if !isAnyDue {
			isAnyDue = l.isDue(now)
		}
	}
	if len(r.leases) == 0 {
		return nil, 0
	}

	wait = clockCheckInterval
	for l := range r.leases {
		isInBatch, next := l.step(now, isAnyDue)
		if isInBatch {
			batch = append(batch, l)
		}
		wait = min(wait, next)
	}
	return batch, max(wait, time.Millisecond)
}

func (l *lease) isDue(now time.Time) bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	return now.Sub(l.askedAt) >= l.interval()
}

// step does what is due for one lease, and returns the time until it needs the next step.
func (l *lease) step(now time.Time, hasBatch bool) (isInBatch bool, next time.Duration) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	// A lease joins a batch early rather than late, so leases fall into step, and none survives a shorter outage.
	if hasBatch && now.Sub(l.askedAt) >= l.interval()/2 {
		isInBatch, l.askedAt, l.isPending = true, now, true
	}
	if l.later != nil && now.After(l.laterAt) {
		l.client.spawn(l.later)
		l.later = nil
	}

	next = l.askedAt.Add(l.interval()).Sub(now)
	if remaining := l.checkAt(now); l.isHeld {
		next = min(next, remaining)
	}
	return isInBatch, next
}

// renew makes the call for one batch.
func (r *renewer) renew(batch []*lease) {
	var ttlMax time.Duration
	for _, l := range batch {
		ttlMax = max(ttlMax, l.ttl)
	}
	// After one TTL, a response would be useless.
	ctx, cancel := context.WithTimeout(context.Background(), min(ttlMax, batchTimeMax))
	defer cancel()

	var isRepeat atomic.Bool
	_, err := r.client.call(ctx, plan{lane: renewalLane}, func(ctx context.Context, m *member) (response, error) {
		// Batches take turns to retry, so each retry serves all of them.
		leases := batch
		if isRepeat.Swap(true) {
			leases = r.pending()
		}
		if len(leases) == 0 {
			cancel()
			return nil, context.Canceled
		}
		return r.keepAlive(ctx, m, leases)
	})

	if err != nil && ctx.Err() == nil {
		for _, l := range batch {
			l.reject(err)
		}
	}
}

// pending returns the leases whose renewal still needs a response.
func (r *renewer) pending() (leases []*lease) {
	r.mutex.Lock()
	defer r.mutex.Unlock()

	for l := range r.leases {
		l.mutex.Lock()
		if l.isPending && l.ctx.Err() == nil {
			leases = append(leases, l)
		}
		l.mutex.Unlock()
	}
	return leases
}

func (r *renewer) endAll() {
	r.mutex.Lock()
	defer r.mutex.Unlock()

	for l := range r.leases {
		l.end(ErrClosed)
	}
	clear(r.leases)
}
