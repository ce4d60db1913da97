package quorate

import (
	"context"
	"slices"
	"sync"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// patrolInterval is how often the hub retries refused subscriptions, and looks for those that are not live.
const patrolInterval = time.Second

// A watchHub has all watches of a client, including those of its locks and waiters. One stream carries them, except for
// those that its member has refused. They try the other members, on further streams.
type watchHub struct {
	client *Client
	main   *carrier

	mutex          sync.Mutex                 // also guards the carriers and subscriptions
	all            map[*subscription]struct{} // those that have not ended
	overflow       map[*member]*carrier       // for refused subscriptions
	isPatrolling   bool
	unreadBytes    int
	unreadBytesMax int // of one subscription
}

func newWatchHub(c *Client) *watchHub {
	h := &watchHub{
		client:         c,
		all:            map[*subscription]struct{}{},
		overflow:       map[*member]*carrier{},
		unreadBytesMax: unreadBytesMax,
	}
	h.main = newCarrier(h, nil)
	return h
}

// run returns when the client is closed.
func (h *watchHub) run() {
	h.main.run()
}

// subscribe watches keys from the revision start, which must not be 0. Several subscriptions may share ready, which
// needs a buffer of one. The caller must close the result.
func (h *watchHub) subscribe(keys *pb.Keys, start uint64, progress time.Duration, ready chan struct{}) *subscription {
	return h.add(&subscription{keys: keys, progress: progress, ready: ready, next: start})
}

// add is like subscribe, for a subscription with further settings.
func (h *watchHub) add(s *subscription) *subscription {
	h.mutex.Lock()
	defer h.mutex.Unlock()

	s.hub = h
	h.all[s] = struct{}{}
	h.main.add(s)

	if !h.isPatrolling {
		h.isPatrolling = h.client.spawn(func() {
			for sleep(h.client.closed, patrolInterval) && h.patrol() {
			}
		})
	}
	return s
}

// await waits until ready is notified, or checkOpen fails.
func (h *watchHub) await(ctx context.Context, ready <-chan struct{}) {
	select {
	case <-ready:
	case <-ctx.Done():
	case <-h.client.closed.Done():
	}
}

func (h *watchHub) checkOpen(ctx context.Context) error {
	if h.client.closed.Err() != nil {
		return errClosed()
	}
	if ctx.Err() == nil {
		return nil
	}

	// A failure explains the wait only while there is no stream.
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.main.stopOpening != nil {
		return interrupted(ctx, h.client.recentFailure())
	}
	return interrupted(ctx, nil)
}

// patrol begins a new round for the refused subscriptions, and tells those that ask for it that they are not live. It
// returns false if no subscription is left.
func (h *watchHub) patrol() bool {
	h.mutex.Lock()
	defer h.mutex.Unlock()

	now := uptime()
	for s := range h.all {
		if s.carrier == nil {
			h.main.add(s)
		}
		s.checkLiveness(now)
	}

	h.isPatrolling = len(h.all) > 0
	return h.isPatrolling
}

// The methods below need the mutex.

// passOn moves s to the next member of its round, after m has refused it or has failed. Only a refusal begins a round, so
// an outage never ends a subscription.
func (h *watchHub) passOn(s *subscription, m *member, failure *Error) {
	s.carrier.passedOnAt = uptime()
	s.carrier.remove(s)

	search := &s.search
	search.tried = append(search.tried, m)

	// The kind of the limit does not matter: a member without memory for another stream reports it as load.
	if failure.Reason == ReasonOverloaded {
		refusal := *failure
		refusal.limitKind = limitMember
		search.refusal = &refusal
		if search.began == 0 {
			search.began = uptime()
		}
	}

	if next := h.bestMember(search.tried); next != nil {
		h.overflowTo(next).add(s)
		return
	}

	// A member may still count the watches of a broken stream, so the limits get a moment to clear.
	if search.refusal != nil && !isRecent(search.began, quotaWait) {
		h.end(s, search.refusal)
	}
	search.tried, search.refusal = nil, nil
}

// bestMember returns nil if every member has been tried.
func (h *watchHub) bestMember(tried []*member) (best *member) {
	for _, m := range h.client.members.all() {
		if !slices.Contains(tried, m) && !m.isForeign.Load() && (best == nil || m.rank(false) < best.rank(false)) {
			best = m
		}
	}
	return best
}

func (h *watchHub) overflowTo(m *member) *carrier {
	if h.overflow[m] == nil {
		h.overflow[m] = newCarrier(h, m)
		h.client.spawn(h.overflow[m].run)
	}
	return h.overflow[m]
}

func (h *watchHub) end(s *subscription, err error) {
	if s.err != nil {
		return
	}

	s.err = err
	if s.carrier != nil {
		s.carrier.remove(s)
	}
	delete(h.all, s)
	notify(s.ready)
}
