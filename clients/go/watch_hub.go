package quorate

import (
	"context"
	"sync"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// A watchHub carries all watches of a client on one stream, including those of its locks and waiters. This file has
// its bookkeeping, and watch_stream.go its I/O.
type watchHub struct {
	client *Client
	wake   chan struct{} // notified when there is a request to send

	mutex          sync.Mutex
	all            map[*subscription]struct{} // those that have not ended
	unsent         map[*subscription]struct{} // those that the stream has yet to create
	byID           map[uint64]*subscription   // those on the stream
	cancelled      []uint64                   // the ids that the stream has yet to cancel
	prompted       map[*subscription]struct{} // those for which the stream has yet to request a progress report
	lastID         uint64
	unreadBytes    int
	unreadBytesMax int                // of one subscription
	stopOpening    context.CancelFunc // ends the search for a stream, if one is running
}

func newWatchHub(c *Client) *watchHub {
	return &watchHub{
		client:   c,
		wake:     make(chan struct{}, 1),
		all:      map[*subscription]struct{}{},
		unsent:   map[*subscription]struct{}{},
		byID:     map[uint64]*subscription{},
		prompted: map[*subscription]struct{}{},
		lastID:   scoutID,

		unreadBytesMax: unreadBytesMax,
	}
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
	h.attach(s)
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
	if h.stopOpening != nil {
		return interrupted(ctx, h.client.recentFailure())
	}
	return interrupted(ctx, nil)
}

// takeRequests returns what the stream must send next.
func (h *watchHub) takeRequests() (requests []*pb.WatchRequest) {
	h.mutex.Lock()
	defer h.mutex.Unlock()

	// Cancel first, which may make room for the others.
	for _, id := range h.cancelled {
		requests = append(requests, cancelRequest(id))
	}
	h.cancelled = nil

	for s := range h.unsent {
		// With a new id each time, responses to an earlier request cannot be mistaken for this one's.
		h.lastID++
		s.id, h.byID[h.lastID] = h.lastID, s
		requests = append(requests, s.request())
	}
	clear(h.unsent)

	for s := range h.prompted {
		if s.id != 0 {
			requests = append(requests, progressRequest(s.id))
		}
	}
	clear(h.prompted)
	return requests
}

// tick retries the subscriptions for which the member had no room. It returns the id of any watch, and false if no
// subscription is left.
func (h *watchHub) tick() (anyID uint64, isNeeded bool) {
	h.mutex.Lock()
	defer h.mutex.Unlock()

	if len(h.byID)+len(h.unsent) < len(h.all) {
		for s := range h.all {
			h.attach(s)
		}
	}

	for id := range h.byID {
		return id, true
	}
	return scoutID, len(h.all) > 0
}

// dispatch passes a response to its subscription. It returns an error if the stream must be replaced.
func (h *watchHub) dispatch(r *pb.WatchResponse) error {
	h.mutex.Lock()
	defer h.mutex.Unlock()

	s := h.byID[r.GetWatchId()]
	if s == nil {
		return nil
	}
	if !r.GetCanceled() {
		s.handle(r)
		return nil
	}

	failure := fromDetail(r.GetCancel(), r.GetCancelMessage())
	switch {
	// A quorum has confirmed that the revision does not exist, so unlike a read, a watch need not try other members.
	case failure.remedy == giveUp, failure.Reason == ReasonFutureRevision:
		h.end(s, withOutcome(failure, false))

	// The member may still count the watches of a broken stream, so a limit gets a moment to clear.
	case failure.remedy == backOff && s.refusedAt == 0:
		s.refusedAt = uptime()
		h.detach(s)
	case failure.remedy == backOff && isRecent(s.refusedAt, quotaWait):
		h.detach(s)
	case failure.remedy == backOff:
		h.end(s, failure)

	default:
		return failure
	}
	return nil
}

// reset prepares all subscriptions for a new stream.
func (h *watchHub) reset() {
	h.mutex.Lock()
	defer h.mutex.Unlock()

	for s := range h.all {
		h.detach(s)
		h.attach(s)
	}
	h.cancelled = []uint64{scoutID}
}

func (h *watchHub) endAll(err error) {
	h.mutex.Lock()
	defer h.mutex.Unlock()

	for s := range h.all {
		h.end(s, err)
	}
}

// The methods below need the mutex.

// attach has the stream create s, unless it has done so, or s is paused or has ended.
func (h *watchHub) attach(s *subscription) {
	if s.id == 0 && !s.isPaused && s.err == nil {
		h.unsent[s] = struct{}{}
		notify(h.wake)
	}
}

// detach takes s off the stream. A member sends an incomplete revision again when s returns.
func (h *watchHub) detach(s *subscription) {
	delete(h.unsent, s)
	delete(h.prompted, s)
	if s.id != 0 {
		delete(h.byID, s.id)
		h.cancelled = append(h.cancelled, s.id)
		s.id, s.partial = 0, change{}
		notify(h.wake)
	}
}

func (h *watchHub) end(s *subscription, err error) {
	if s.err != nil {
		return
	}

	s.err = err
	h.detach(s)
	delete(h.all, s)
	notify(s.ready)

	if len(h.all) == 0 && h.stopOpening != nil {
		h.stopOpening()
	}
}
