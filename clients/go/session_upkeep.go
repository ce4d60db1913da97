package quorate

import (
	"context"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// acknowledgeAfter is how long a large response waits for the next write to acknowledge it. Other clients' writes may be
// waiting for its room.
const acknowledgeAfter = 250 * time.Millisecond

// acknowledgeWhenIdle frees large responses that no write follows, until ctx ends. Only a write can acknowledge a
// response, so it sends an empty one. Closing the session would free them too, but a cluster at its limit might refuse
// the next session.
func (c *Client) acknowledgeWhenIdle(ctx context.Context, s *session) {
	for {
		select {
		case <-s.storedLarge:
		case <-ctx.Done():
			return
		}

		// A call outlasts outages by itself. After any other error, the responses stay until the session is closed.
		var err error
		for before, holdsLarge := s.progress(); holdsLarge && err == nil; before, holdsLarge = s.progress() {
			if !sleep(ctx, acknowledgeAfter) {
				return
			}
			if after, _ := s.progress(); after == before {
				err = c.acknowledge(ctx, s)
			}
		}
	}
}

// progress returns the number below which the cluster has freed the responses, and whether it still stores a large one.
func (s *session) progress() (acknowledged uint64, holdsLarge bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	return s.acknowledged, !s.isClosed && s.newestLarge >= s.acknowledged
}

// acknowledge acknowledges all responses, unless a write is in progress.
func (c *Client) acknowledge(ctx context.Context, s *session) error {
	if oldest, next := s.oldestAndNext(); oldest != next {
		return nil
	}

	select {
	case s.slots <- struct{}{}:
	default:
		return nil
	}
	number, isOpen := s.begin()
	if !isOpen {
		return nil
	}

	_, err := c.writeIn(ctx, s, number, func(ctx context.Context, m *member, seq *pb.SessionSeq) (*pb.TxnResponse, error) {
		return pb.NewKvClient(m).Txn(ctx, &pb.TxnRequest{Txn: &pb.Txn{}, WriteOptions: &pb.WriteOptions{Session: seq}})
	})
	return err
}

// closeWhenIdle closes a session that has had no write for a whole interval, because a cluster allows only so many.
func (c *Client) closeWhenIdle(s *session, l *lease, interval time.Duration) {
	var next uint64
	for isClosed := false; !isClosed; next, isClosed = s.closeIfIdleSince(next) {
		if !sleep(l.ctx, interval) {
			c.session.discard(s)
			return
		}
	}

	c.session.discard(s)
	l.end(nil)

	ctx, cancel := context.WithTimeout(context.Background(), sessionTTL)
	defer cancel()
	c.requestClose(ctx, s)
}

// closeIfIdleSince marks the session as closed if no write is in progress, and its next number is still nextBefore. That
// is one step, because a write that began in between could be applied, and then find no stored response for its retry.
func (s *session) closeIfIdleSince(nextBefore uint64) (next uint64, isClosed bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	s.isClosed = s.oldest == s.next && s.next == nextBefore
	return s.next, s.isClosed
}

// closeSession closes the current session, if there is one.
func (c *Client) closeSession() {
	if s := c.session.peek(); s != nil {
		c.requestClose(context.Background(), s)
	}
}

// requestClose frees the session's memory in the cluster. If that fails, the session expires.
func (c *Client) requestClose(ctx context.Context, s *session) {
	request := &pb.SessionCloseRequest{SessionId: s.id}
	_, _ = c.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.SessionCloseResponse, error) {
		return pb.NewSessionClient(m).Close(ctx, request)
	})
}
