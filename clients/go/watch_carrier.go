package quorate

import (
	"context"
	"slices"

	"quorate.invalid/quorate/internal/pb"
)

// A carrier keeps subscriptions on one stream, and replaces that stream when it fails. This file has its bookkeeping, and
// watch_stream.go its I/O.
type carrier struct {
	hub    *watchHub
	pinned *member       // the only member that it may use, or nil for any
	wake   chan struct{} // notified when there is a request to send

	// The hub's mutex guards the rest.
	all         map[*subscription]struct{}
	unsent      map[*subscription]struct{} // those that the stream has yet to create
	byID        map[uint64]*subscription   // those on the stream
	cancelled   []uint64                   // the ids that the stream has yet to cancel
	prompted    map[*subscription]struct{} // those for which the stream has yet to request a progress report
	lastID      uint64
	heardAt     int64              // the uptime of the stream's last response
	passedOnAt  int64              // the uptime at which a subscription last left for another member
	stopOpening context.CancelFunc // ends the search for a stream, if one is running
}

func newCarrier(h *watchHub, pinned *member) *carrier {
	return &carrier{
		hub:      h,
		pinned:   pinned,
		wake:     make(chan struct{}, 1),
		all:      map[*subscription]struct{}{},
		unsent:   map[*subscription]struct{}{},
		byID:     map[uint64]*subscription{},
		prompted: map[*subscription]struct{}{},
		lastID:   scoutID,
	}
}

// takeRequests returns what the stream must send next.
func (k *carrier) takeRequests() (requests []*pb.WatchRequest) {
	k.hub.mutex.Lock()
	defer k.hub.mutex.Unlock()

	// Cancel first, which may make room for the others.
	for _, id := range k.cancelled {
		requests = append(requests, cancelRequest(id))
	}
	k.cancelled = nil

	for s := range k.unsent {
		// With a new id each time, responses to an earlier request cannot be mistaken for this one's.
		k.lastID++
		s.id, k.byID[k.lastID] = k.lastID, s
		requests = append(requests, s.request())
	}
	clear(k.unsent)

	for s := range k.prompted {
		if s.id != 0 {
			requests = append(requests, progressRequest(s.id))
		}
	}
	clear(k.prompted)
	return requests
}

// anyID returns the id of any watch on the stream. It returns false if no subscription is left, and none is about to return
// for another round.
func (k *carrier) anyID() (id uint64, isNeeded bool) {
	k.hub.mutex.Lock()
	defer k.hub.mutex.Unlock()

	for id := range k.byID {
		return id, true
	}
	return scoutID, len(k.all) > 0 || isRecent(k.passedOnAt, 2*patrolInterval)
}

// dispatch passes a response from m to its subscriptions. It returns an error if the stream must be replaced.
func (k *carrier) dispatch(m *member, r *pb.WatchResponse) error {
	k.hub.mutex.Lock()
	defer k.hub.mutex.Unlock()

	k.heardAt = uptime()
	if r.GetWatchId() == 0 && r.GetProgress() {
		k.shareProgress(r)
		return nil
	}

	s := k.byID[r.GetWatchId()]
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
		k.hub.end(s, withOutcome(failure, false))

	case failure.Reason == ReasonOverloaded:
		// The member has no such watch, so there is nothing to cancel.
		delete(k.byID, s.id)
		s.id = 0
		k.hub.passOn(s, m, failure)

	default:
		return failure
	}
	return nil
}

// reset prepares all subscriptions for a new stream.
func (k *carrier) reset() {
	k.hub.mutex.Lock()
	defer k.hub.mutex.Unlock()

	for s := range k.all {
		k.detach(s)
		k.attach(s)
	}
	k.cancelled = []uint64{scoutID}
}

// forEach calls f under the mutex. f may remove its subscription.
func (k *carrier) forEach(f func(*subscription)) {
	k.hub.mutex.Lock()
	defer k.hub.mutex.Unlock()

	for s := range k.all {
		f(s)
	}
}

func (k *carrier) endAll(err error) {
	k.forEach(func(s *subscription) { k.hub.end(s, err) })
}

// passAllOn gives up all subscriptions, because m cannot carry them. Those that were running there begin again on the main
// stream, and the others continue their rounds.
func (k *carrier) passAllOn(m *member, failure *Error) {
	k.forEach(func(s *subscription) {
		if k.pinned != nil && s.search.began == 0 {
			k.remove(s)
			k.hub.main.add(s)
		} else {
			k.hub.passOn(s, m, failure)
		}
	})
}

// The methods below need the hub's mutex.

// shareProgress applies a report that covers all idle watches of the stream. The member may not have seen the request of
// a watch that it has not confirmed.
func (k *carrier) shareProgress(r *pb.WatchResponse) {
	busy := slices.Sorted(slices.Values(r.GetBusyWatchIds()))
	for id, s := range k.byID {
		if _, isBusy := slices.BinarySearch(busy, id); s.isConfirmed && !isBusy && s.progress != 0 {
			s.advance(r.GetHeader().GetRevision())
		}
	}
}

func (k *carrier) add(s *subscription) {
	s.carrier = k
	k.all[s] = struct{}{}
	k.attach(s)
}

func (k *carrier) remove(s *subscription) {
	k.detach(s)
	delete(k.all, s)
	s.carrier = nil

	if len(k.all) == 0 && k.stopOpening != nil {
		k.stopOpening()
	}
}

// attach has the stream create s, unless it has done so, or s is paused.
func (k *carrier) attach(s *subscription) {
	if s.id == 0 && !s.isPaused {
		k.unsent[s] = struct{}{}
		notify(k.wake)
	}
}

// detach takes s off the stream. A member sends an incomplete revision again when s returns.
func (k *carrier) detach(s *subscription) {
	delete(k.unsent, s)
	delete(k.prompted, s)
	if s.id != 0 {
		delete(k.byID, s.id)
		k.cancelled = append(k.cancelled, s.id)
		notify(k.wake)
	}
	s.id, s.isConfirmed, s.partial = 0, false, change{}
}
