package quorate

import (
	"cmp"
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// sessionTTL is much longer than an election.
	sessionTTL = time.Minute

	// A write has two sequence numbers, because it may grant a lease as well.
	numbersPerWrite = 2

	// sessionWindow limits the writes that have started since the oldest unfinished one, so that their responses
	// fit into the 1,024 that the cluster stores for a session. Further writes wait.
	sessionWindow = 1024/numbersPerWrite - 1

	// An idle session acknowledges a response above this size. The cluster keeps room for one smaller response in each session.
	smallResponseBytesMax = 2 << 10
)

// A session numbers the client's writes, so that the cluster recognizes a retry, and does not apply it again.
type session struct {
	id          uint64
	slots       chan struct{} // one for each write in the window
	advanced    signal        // fires when oldest grows
	storedLarge chan struct{} // notified when a write gets a large response

	mutex        sync.Mutex
	next         uint64          // the number of the next write
	oldest       uint64          // all writes below this number have finished
	finished     map[uint64]bool // the finished writes above oldest
	acknowledged uint64          // the cluster has freed the responses below this number
	newestLarge  uint64          // the newest write that got a large response, or 0
	isClosed     bool            // whether the session gives out no more numbers
}

// write makes a call that is applied at most once. send gets the sequence number for each attempt. size is the length
// of the request in bytes.
func (c *Client) write[T response](
	ctx context.Context, size int, send func(context.Context, *member, *pb.SessionSeq) (T, error),
) (_ T, err error) {
	var none T

	// Wait before taking a number, because a write that has one keeps the responses of all later ones in the cluster.
	finish, err := c.uploads.admit(ctx, size)
	if err != nil {
		return none, interrupted(ctx, c.recentFailure())
	}
	defer func() { finish(err == nil) }()

	var full *Error // set once the stored responses have had no room for this write's
	for rounds := 0; ; rounds++ {
		s, err := c.session.get(ctx, c, c.openSession)
		if err != nil {
			return none, err
		}

		select {
		case s.slots <- struct{}{}:
		case <-ctx.Done():
			return none, interrupted(ctx, c.recentFailure())
		}

		number, isOpen := s.begin()
		if !isOpen {
			c.session.discard(s)
			continue
		}

		value, err := c.writeIn(ctx, s, number, send)
		e, _ := err.(*Error)
		if e != nil && e.Reason == ReasonSessionExpired {
			c.session.discard(s)
		}

		// The cluster cannot tell that two numbers belong to one write, so the write gets another only if no attempt
		// can have been applied.
		switch {
		case failedWith(err, ReasonSessionExpired):

		case failedWith(err, ReasonOverloaded) && e.isSessionFull():
			full = e
			c.backoffs.ofLimit(full.limit).wait(ctx, rounds, 0)
			if ctx.Err() != nil {
				return none, interrupted(ctx, full)
			}

		default:
			if full != nil {
				c.backoffs.ofLimit(full.limit).noteRoom()
			}
			return value, err
		}
	}
}

// writeIn makes a write under a number that s has given out, and finishes that number.
func (c *Client) writeIn[T response](
	ctx context.Context, s *session, number uint64, send func(context.Context, *member, *pb.SessionSeq) (T, error),
) (T, error) {
	defer s.finish(number)

	var giveUpAt time.Time // set when the oldest write first finds no room
	for p, rounds := (plan{isWrite: true}), 0; ; p.maybeApplied, rounds = true, rounds+1 {
		advanced := s.advanced.next()
		oldest, _ := s.oldestAndNext()

		value, err := c.call(ctx, p, func(ctx context.Context, m *member) (T, error) {
			return send(ctx, m, s.seq(number))
		})
		if message, ok := any(value).(proto.Message); ok && err == nil {
			s.recordResponse(number, oldest, proto.Size(message))
		}

		// Only a retry under the same number can settle an unknown outcome. It may fit once older writes have finished.
		e, _ := err.(*Error)
		if e == nil || !e.isSessionFull() || !e.MaybeApplied {
			return value, err
		}

		// The oldest write waits briefly for other clients to make room. Only its own end frees this session's responses.
		var paused <-chan time.Time
		if number == oldest {
			giveUpAt = cmp.Or(giveUpAt, time.Now().Add(quotaWait))
			if time.Now().After(giveUpAt) {
				return value, err
			}
			paused = time.After(pauseAfter(rounds))
		}

		select {
		case <-advanced:
		case <-paused:
		case <-ctx.Done():
			return value, withOutcome(interrupted(ctx, e), true)
		}
	}
}

// begin gives out a number to a caller that has taken a slot. If the session is closed, it frees the slot instead.
func (s *session) begin() (_ uint64, isOpen bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	if s.isClosed {
		<-s.slots
		return 0, false
	}

	number := s.next
	s.next += numbersPerWrite
	return number, true
}

// seq also acknowledges the finished writes. The cluster then frees their responses, and rejects late copies of them.
func (s *session) seq(number uint64) *pb.SessionSeq {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	return &pb.SessionSeq{SessionId: s.id, Seq: number, AckBelow: s.oldest}
}

// recordResponse notes that the cluster has applied a write, and has freed the responses below acknowledged.
func (s *session) recordResponse(number, acknowledged uint64, size int) {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	s.acknowledged = max(s.acknowledged, acknowledged)
	if size > smallResponseBytesMax {
		s.newestLarge = max(s.newestLarge, number)
		notify(s.storedLarge)
	}
}

func (s *session) finish(number uint64) {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	s.finished[number] = true
	for s.finished[s.oldest] {
		delete(s.finished, s.oldest)
		s.oldest += numbersPerWrite
		<-s.slots
		s.advanced.fire()
	}
}

func (s *session) oldestAndNext() (uint64, uint64) {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	return s.oldest, s.next
}

// openSession may leave further sessions behind if it is retried. They expire unused.
func (c *Client) openSession() (*session, error) {
	sent := time.Now()
	request := &pb.SessionOpenRequest{TtlMs: uint64(sessionTTL.Milliseconds())}
	opened, err := c.call(context.Background(), plan{}, func(ctx context.Context, m *member) (*pb.SessionOpenResponse, error) {
		return pb.NewSessionClient(m).Open(ctx, request)
	})
	if err != nil {
		return nil, err
	}

	s := &session{
		id:          opened.GetSessionId(),
		slots:       make(chan struct{}, sessionWindow),
		storedLarge: make(chan struct{}, 1),
		next:        1,
		oldest:      1,
		finished:    map[uint64]bool{},
	}
	l := c.keepLease(context.Background(), s.id, sessionTTL, sent, ErrLeaseLost)
	c.spawn(func() { c.closeWhenIdle(s, l, sessionTTL/3) })
	c.spawn(func() { c.acknowledgeWhenIdle(l.ctx, s) })
	return s, nil
}
