package quorate

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	health "google.golang.org/grpc/health/grpc_health_v1"
)

const (
	// redialInterval is the least age of a connection that is replaced because its member cannot serve. It is
	// multiplied by the number of members, so that an outage costs each client about one connection a second.
	redialInterval = time.Second

	// failureMemory is how long a failure counts as the state of its member. A round of attempts can take this long.
	failureMemory = 5 * time.Second
)

// noteFailure records that m has failed a call. If m cannot serve and no other member is left to ask, it also replaces
// the connection, because a load balancer or a name may lead to a better member.
func (c *Client) noteFailure(m *member, failure *Error) {
	m.noteFailure(failure)

	// A member that has just served other calls is probably overloaded, and a new connection would repeat them all.
	if !failure.isUnableToServe() || isRecent(m.answeredAt.Load(), redialInterval) {
		return
	}

	ageMin := redialInterval * time.Duration(len(c.members.all()))
	if s := m.socket.Load(); s != nil && !isRecent(s.openedAt, ageMin) && c.areAllFailing() {
		s.closeFor(failure)
	}
}

func (c *Client) areAllFailing() bool {
	return !slices.ContainsFunc(c.members.all(), func(m *member) bool { return !isRecent(m.failedAt.Load(), failureMemory) })
}

// replaceIfDead closes a silent socket if a new connection responds first. A member that is paused or short of CPU time
// is silent on both, and closing its socket would only make the client send every call again.
func (c *Client) replaceIfDead(m *member, silent *socket) {
	heardAt := silent.heardAt.Load()
	ctx, cancel := context.WithTimeout(c.closed, connectTimeMax)
	defer cancel()

	var fresh atomic.Pointer[socket]
	conn, err := m.newConn(fresh.Store)
	if err != nil {
		return
	}
	defer conn.Close()

	// Any response will do, even an error.
	_, _ = health.NewHealthClient(conn).Check(ctx, &health.HealthCheckRequest{})
	if s := fresh.Load(); s != nil && s.heardAt.Load() > s.openedAt && silent.heardAt.Load() == heardAt {
		silent.closeFor(m.errSilent())
	}
}
