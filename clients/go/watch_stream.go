package quorate

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// scoutID is the watch with which a new stream finds out whether its member serves.
	scoutID = 1

	// pingInterval is how often the stream asks for a sign of life. An unused stream ends within this time.
	pingInterval = time.Second

	// The watches of a stream are not live once it has been silent for this long.
	liveSilenceMax = 3 * pingInterval

	// pinnedOpenTimeMax is how long refused watches wait for a stream to one member before they try the next.
	pinnedOpenTimeMax = 2 * time.Second
)

// A watchStream is one incarnation of a carrier's stream.
type watchStream struct {
	*stream[*pb.WatchResponse]
	requests pb.Watch_WatchClient
}

// run keeps a stream open while there are subscriptions. It returns when the client is closed.
func (k *carrier) run() {
	c := k.hub.client
	needsContact := false

	for failures := 0; c.closed.Err() == nil; {
		s := k.open(needsContact)
		if s == nil {
			continue
		}

		opened := uptime()
		failure := k.serve(s)
		if failure == nil || !isRecent(opened, streamSilenceMax) {
			failures = 0
		}

		needsContact = failure != nil && failure.isUnableToServe()
		if failure == nil || c.closed.Err() != nil {
			continue
		}

		if k.pinned != nil {
			k.passAllOn(k.pinned, failure)
		} else if failure.remedy == giveUp && failures > 0 {
			k.endAll(withOutcome(failure, false))
			continue
		}
		sleep(c.closed, failure.retryAfter+pauseAfter(failures))
		failures++
	}
}

// open returns a stream, or nil if none is needed any more. With needsContact, it accepts only a member that is in
// touch with the cluster, so that an outage does not make the client create its watches again and again.
func (k *carrier) open(needsContact bool) *watchStream {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	keys := k.beginOpening(cancel)
	if keys == nil {
		k.hub.await(ctx, k.wake)
		return nil
	}
	defer k.endOpening()

	if k.pinned != nil {
		return k.openPinned(ctx, keys)
	}
	return k.openAny(ctx, keys, needsContact)
}

func (k *carrier) openAny(ctx context.Context, keys *pb.Keys, needsContact bool) *watchStream {
	c, p := k.hub.client, plan{lane: localLane}
	if needsContact {
		p.lane = leaderLane
	}

	// A refusal ends the call, because the subscriptions then try the other members by themselves.
	var refuser atomic.Pointer[member]
	s, err := c.call(ctx, p, func(ctx context.Context, m *member) (*watchStream, error) {
		s, err := openWatchStream(ctx, m, keys, needsContact)
		if err == nil {
			return s, nil
		}

		failure := c.failureOf(err, m.endpoint, false)
		if failure.Reason == ReasonOverloaded {
			refuser.Store(m)
			failure.remedy = giveUp
		}
		return nil, failure
	})
	if err == nil || ctx.Err() != nil {
		return s
	}

	if m := refuser.Load(); m != nil && failedWith(err, ReasonOverloaded) {
		k.passAllOn(m, err.(*Error))
	} else {
		k.endAll(err)
	}
	return nil
}

// openPinned makes one attempt. Room on a member that is cut off is of no use, so the member must be in touch.
func (k *carrier) openPinned(ctx context.Context, keys *pb.Keys) *watchStream {
	c, m := k.hub.client, k.pinned
	attempt, cancel := context.WithTimeout(ctx, pinnedOpenTimeMax)
	defer cancel()
	defer context.AfterFunc(c.closed, cancel)()

	var s *watchStream
	authorized, token, err := c.withMetadata(attempt, localLane)
	if err == nil {
		s, err = openWatchStream(authorized, m, keys, true)
	}
	if err == nil || ctx.Err() != nil {
		return s
	}

	failure := c.failureOf(err, m.endpoint, false)
	if failure.remedy == logIn && token != "" {
		c.token.discard(token)
	}
	k.passAllOn(m, failure)
	return nil
}

// beginOpening returns the keys of any subscription, or nil if there is none.
func (k *carrier) beginOpening(stop context.CancelFunc) *pb.Keys {
	k.hub.mutex.Lock()
	defer k.hub.mutex.Unlock()

	for s := range k.all {
		k.stopOpening = stop
		return s.keys
	}
	return nil
}

func (k *carrier) endOpening() {
	k.hub.mutex.Lock()
	defer k.hub.mutex.Unlock()

	k.stopOpening = nil
}

func openWatchStream(ctx context.Context, m *member, keys *pb.Keys, needsContact bool) (*watchStream, error) {
	var requests pb.Watch_WatchClient
	s, err := openStream(ctx, m, func(ctx context.Context, m *member) (_ func() (*pb.WatchResponse, error), err error) {
		if requests, err = pb.NewWatchClient(m).Watch(ctx); err != nil {
			return nil, err
		}

		// If these fail, Recv returns the cause.
		_ = requests.Send(createRequest(&pb.WatchCreate{WatchId: scoutID, Keys: keys, NoPut: true, Fragment: true}))
		if needsContact {
			_ = requests.Send(progressRequest(scoutID))
		}
		return func() (*pb.WatchResponse, error) { return receiveWatch(requests, m, needsContact) }, nil
	})
	if err != nil {
		return nil, err
	}
	return &watchStream{s, requests}, nil
}

// receiveWatch returns the next response, or an error if that shows the member to be of no use. With needsContact, it
// skips the scout's responses up to its progress report.
func receiveWatch(responses pb.Watch_WatchClient, m *member, needsContact bool) (*pb.WatchResponse, error) {
	for {
		r, err := responses.Recv()
		isScout := r.GetWatchId() == scoutID

		switch {
		case r.GetOutOfTouch():
			return nil, &Error{Reason: ReasonNotReady, Message: m.endpoint + " has lost touch with the cluster", remedy: retry}

		case isScout && r.GetCancel() != nil:
			// An error that is about the scout's keys concerns only the subscription that they came from.
			if failure := fromDetail(r.GetCancel(), r.GetCancelMessage()); failure.remedy == retry || failure.remedy == logIn {
				return nil, failure
			}

		case isScout && needsContact && !r.GetProgress() && !r.GetCanceled():
			continue
		}
		return r, err
	}
}

// serve carries the subscriptions on s until it fails. It returns nil if s is no longer needed.
func (k *carrier) serve(s *watchStream) *Error {
	// If this was one of the client's first calls, another one may have bound it to a different cluster meanwhile.
	if s.first.GetHeader().GetClusterId() != k.hub.client.ClusterID() {
		s.hangUp()
		return &Error{Reason: ReasonConnection, Message: s.member.endpoint + " belongs to another cluster", remedy: retry}
	}
	k.reset()

	// A member stops reading while its responses are unread, so the requests need a goroutine of their own.
	var sending sync.WaitGroup
	var isUnused bool
	sending.Go(func() { isUnused = k.send(s) })

	var err error
	for err == nil {
		var r *pb.WatchResponse
		if r, err = s.next(); err == nil {
			err = k.dispatch(s.member, r)
		}
	}
	s.hangUp()
	sending.Wait()
	k.forEach(k.detach)

	if isUnused {
		return nil
	}
	return s.noteEnd(k.hub.client, err)
}

// send sends the carrier's requests until s ends. It hangs up and returns true if no subscription is left.
func (k *carrier) send(s *watchStream) (isUnused bool) {
	ticks := time.NewTicker(pingInterval)
	defer ticks.Stop()

	for {
		// If a request fails, Recv returns the cause.
		for _, request := range k.takeRequests() {
			_ = s.requests.Send(request)
		}

		select {
		case <-k.wake:
		case <-s.ctx.Done():
			return false

		case <-ticks.C:
			id, isNeeded := k.anyID()
			if !isNeeded {
				s.hangUp()
				return true
			}
			_ = s.requests.Send(progressRequest(id))
		}
	}
}

func createRequest(create *pb.WatchCreate) *pb.WatchRequest {
	return &pb.WatchRequest{Request: &pb.WatchRequest_Create{Create: create}}
}

func cancelRequest(id uint64) *pb.WatchRequest {
	return &pb.WatchRequest{Request: &pb.WatchRequest_Cancel{Cancel: &pb.WatchCancel{WatchId: id}}}
}

func progressRequest(id uint64) *pb.WatchRequest {
	return &pb.WatchRequest{Request: &pb.WatchRequest_Progress{Progress: &pb.WatchProgress{WatchId: id}}}
}
