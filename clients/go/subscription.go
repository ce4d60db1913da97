package quorate

import (
	"context"
	"errors"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// A subscription with this many unread bytes leaves the stream, and catches up from the history once it has been
	// read. A revision of any size is kept whole.
	unreadBytesMax = 4 << 20

	// While all subscriptions together have allUnreadBytesMax, each one may have only unreadBytesMin.
	allUnreadBytesMax = 64 << 20
	unreadBytesMin    = 64 << 10

	// eventBytes is about the memory of an event without its key and value.
	eventBytes = 200
)

// errDeaf is what poll returns for a subscription that has not been live for its deafTimeMax. The subscription continues.
var errDeaf = errors.New("quorate: the watch is not live")

// A subscription is one watch. It keeps its position while it moves from stream to stream.
type subscription struct {
	hub           *watchHub
	keys          *pb.Keys
	progress      time.Duration
	ready         chan struct{} // notified when poll has a result
	wantsPrev     bool          // whether events carry the previous values
	wantsProgress bool          // whether its confirmation and its progress notify ready too
	deafTimeMax   time.Duration // if not 0, poll returns errDeaf at least this often while it is not live

	// The hub's mutex guards the rest.
	carrier      *carrier // nil between two rounds of its search, and after its end
	id           uint64   // its id on the current stream, or 0
	isConfirmed  bool     // whether the member has created it under that id
	wasConfirmed bool     // whether any member has done so
	next         uint64   // the first revision that has not arrived
	partial      change   // the fragments of a large revision
	unread       []change
	unreadBytes  int
	isPaused     bool // whether it has left the stream because of its unread changes
	search       search
	liveAt       int64 // the uptime at which it was last found live, or last reported as deaf
	isDeaf       bool  // whether poll has yet to return errDeaf
	err          error // follows the unread changes
}

// A search is the state of a subscription that a member has refused. In each round, it tries every member once.
type search struct {
	began   int64     // the uptime of the first refusal, or 0
	tried   []*member // in this round
	refusal *Error    // the latest in this round
}

// A change holds the events of one revision.
type change struct {
	revision uint64
	events   []*pb.Event
	bytes    int
}

// receive waits for the next change.
func (s *subscription) receive(ctx context.Context) (change, error) {
	for {
		if err := s.hub.checkOpen(ctx); err != nil {
			return change{}, err
		}
		if next, ok, err := s.poll(); ok {
			return next, err
		}
		s.hub.await(ctx, s.ready)
	}
}

// receiveOrWake is like receive, but also returns after any other notification of ready, such as a progress report. The
// change then has no events, and its revision is the subscription's position.
func (s *subscription) receiveOrWake(ctx context.Context) (change, error) {
	if err := s.hub.checkOpen(ctx); err != nil {
		return change{}, err
	}
	if next, ok, err := s.poll(); ok {
		return next, err
	}

	s.hub.await(ctx, s.ready)
	if next, ok, err := s.poll(); ok {
		return next, err
	}
	return change{revision: s.position()}, nil
}

// position returns the revision up to which the consumer has received all changes.
func (s *subscription) position() uint64 {
	s.hub.mutex.Lock()
	defer s.hub.mutex.Unlock()

	if len(s.unread) > 0 {
		return s.unread[0].revision - 1
	}
	return s.next - 1
}

// prompt asks the member for a progress report.
func (s *subscription) prompt() {
	s.hub.mutex.Lock()
	defer s.hub.mutex.Unlock()

	if s.id != 0 {
		s.carrier.prompted[s] = struct{}{}
		notify(s.carrier.wake)
	}
}

// hasStarted reports whether any member has confirmed the subscription.
func (s *subscription) hasStarted() bool {
	s.hub.mutex.Lock()
	defer s.hub.mutex.Unlock()

	return s.wasConfirmed
}

// lacksRoom reports whether members have refused the subscription, and none has ever confirmed it.
func (s *subscription) lacksRoom() bool {
	s.hub.mutex.Lock()
	defer s.hub.mutex.Unlock()

	return !s.wasConfirmed && s.search.began != 0
}

// poll returns the next change or the subscription's error, and whether there is either.
func (s *subscription) poll() (_ change, ok bool, _ error) {
	h := s.hub
	h.mutex.Lock()
	defer h.mutex.Unlock()

	if len(s.unread) == 0 && s.err == nil && s.isDeaf {
		s.isDeaf = false
		return change{}, true, errDeaf
	}
	if len(s.unread) == 0 {
		return change{}, s.err != nil, s.err
	}

	next := s.unread[0]
	s.unread[0], s.unread = change{}, s.unread[1:]
	s.addUnread(-next.bytes)

	if s.isPaused && len(s.unread) == 0 {
		s.isPaused = false
		if s.carrier != nil {
			s.carrier.attach(s)
		}
	}
	return next, true, nil
}

func (s *subscription) close() {
	s.hub.mutex.Lock()
	defer s.hub.mutex.Unlock()

	s.hub.end(s, context.Canceled)
	s.addUnread(-s.unreadBytes)
	s.unread = nil
}

// The methods below need the hub's mutex.

func (s *subscription) request() *pb.WatchRequest {
	return createRequest(&pb.WatchCreate{
		WatchId:            s.id,
		Keys:               s.keys,
		StartRevision:      s.next,
		PrevKv:             s.wantsPrev,
		ProgressIntervalMs: uint64(s.progress.Milliseconds()),
		SharedProgress:     true,
		Fragment:           true,
	})
}

// checkLiveness reports a subscription that would otherwise be deaf for too long by the next patrol. It is live while a
// member has confirmed it, and its stream has recently been heard from. A stream ends when its member is out of touch.
func (s *subscription) checkLiveness(now int64) {
	switch {
	case s.deafTimeMax == 0:
	case s.isConfirmed && time.Duration(now-s.carrier.heardAt) < liveSilenceMax:
		s.liveAt = now
	case time.Duration(now-s.liveAt)+patrolInterval >= s.deafTimeMax:
		s.liveAt, s.isDeaf = now, true
		notify(s.ready)
	}
}

// advance records that all changes up to revision have arrived.
func (s *subscription) advance(revision uint64) {
	if revision < s.next {
		return
	}

	s.next = revision + 1
	if s.wantsProgress {
		notify(s.ready)
	}
}

// handle applies a response other than a cancellation.
func (s *subscription) handle(r *pb.WatchResponse) {
	revision := r.GetHeader().GetRevision()
	switch {
	case r.GetCreated():
		s.isConfirmed, s.wasConfirmed, s.search = true, true, search{}
		if s.wantsProgress {
			notify(s.ready)
		}
		return
	case r.GetProgress():
		s.advance(revision)
		return
	case revision < s.next:
		return
	}

	s.partial.revision = revision
	s.partial.events = append(s.partial.events, r.GetEvents()...)
	for _, event := range r.GetEvents() {
		s.partial.bytes += eventBytes + len(event.GetKv().GetKey()) + len(event.GetKv().GetValue())
		s.partial.bytes += len(event.GetPrevKv().GetKey()) + len(event.GetPrevKv().GetValue())
	}
	if r.GetFragment() {
		return
	}

	s.hub.client.learn(r.GetHeader())
	s.unread = append(s.unread, s.partial)
	s.addUnread(s.partial.bytes)
	s.partial, s.next = change{}, revision+1
	notify(s.ready)

	if s.unreadBytes >= s.hub.unreadBytesMax || s.unreadBytes >= unreadBytesMin && s.hub.unreadBytes >= allUnreadBytesMax {
		s.isPaused = true
		s.carrier.detach(s)
	}
}

func (s *subscription) addUnread(bytes int) {
	s.unreadBytes += bytes
	s.hub.unreadBytes += bytes
}
