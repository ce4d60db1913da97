package quorate

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

const (
	// probeTime is how long a connection may be silent before it is replaced. It doubles with each replacement, up to
	// probeTimeMax, in case the link is only busy with a large message.
	probeTime    = time.Second
	probeTimeMax = 16 * time.Second

	// After this long without a replacement, probeTime applies again.
	probeMemory = time.Minute
)

// A prober replaces a connection that has died silently, for example in a firewall. That can happen to all connections
// at once, and gRPC's pings would notice it only after a lease has expired.
type prober struct {
	socket atomic.Pointer[socket]

	running    sync.Mutex // also guards the fields below
	timeout    time.Duration
	replacedAt int64
}

// probe closes the member's socket unless it responds to a trivial call. gRPC then connects again.
func (m *member) probe(ctx context.Context) {
	p := &m.prober
	socket := p.socket.Load()
	if socket == nil || !p.running.TryLock() {
		return
	}
	defer p.running.Unlock()

	if !isRecent(p.replacedAt, probeMemory) {
		p.timeout = probeTime
	}
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()

	// Any response will do, even an error.
	_, err := health.NewHealthClient(m.conn).Check(ctx, &health.HealthCheckRequest{})
	if status.Code(err) != codes.DeadlineExceeded || isRecent(m.answeredAt.Load(), p.timeout) {
		return
	}

	socket.Close()
	p.timeout = min(2*p.timeout, probeTimeMax)
	p.replacedAt = uptime()
}
