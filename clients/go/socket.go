package quorate

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"
)

// bulkBytesMin is a little less than a full TCP segment. A read of this size is usually a part of a larger response.
const bulkBytesMin = 1000

// A socket is a member's TCP connection. It records when data arrives, as uptimes.
type socket struct {
	net.Conn
	host     string // what the certificate must name
	openedAt int64

	heardAt  atomic.Int64 // any byte
	bulkAt   atomic.Int64 // a part of a large response, behind which others may be queued
	isClosed atomic.Bool

	closedFor atomic.Pointer[Error] // the member's failure, if that is why the client has closed the socket
}

// openSocket connects within timeout, unless that is 0.
func openSocket(ctx context.Context, t target, timeout time.Duration) (*socket, error) {
	conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", t.address)
	if err != nil {
		return nil, err
	}

	s := &socket{Conn: conn, host: t.host, openedAt: uptime()}
	s.heardAt.Store(s.openedAt)
	return s, nil
}

func (s *socket) Read(buffer []byte) (int, error) {
	count, err := s.Conn.Read(buffer)

	now := uptime()
	if count > 0 {
		s.heardAt.Store(now)
	}
	if count >= bulkBytesMin {
		s.bulkAt.Store(now)
	}

	if failure := s.closedFor.Load(); err != nil && failure != nil {
		return count, errors.New("the client has closed the connection: " + failure.Message)
	}
	return count, err
}

// closeFor closes the socket because its member has failed. The calls that were waiting on it report that failure.
func (s *socket) closeFor(failure *Error) {
	s.closedFor.Store(failure)
	s.Close()
}

// Close fails all calls on the socket. gRPC connects again for the next one.
func (s *socket) Close() error {
	s.isClosed.Store(true)
	return s.Conn.Close()
}
