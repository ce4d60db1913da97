package quorate

import (
	"context"
	"net"
	"time"
)

// A socket is a member's TCP connection.
type socket struct {
	net.Conn
	host string // what the certificate must name
}

// openSocket connects within timeout, unless that is 0.
func openSocket(ctx context.Context, t target, timeout time.Duration) (*socket, error) {
	conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", t.address)
	if err != nil {
		return nil, err
	}
	return &socket{Conn: conn, host: t.host}, nil
}
