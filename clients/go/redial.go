package quorate

import "time"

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
	if !failure.isUnableToServe() {
		return
	}

	members := c.members.all()
	for _, other := range members {
		if !isRecent(other.failedAt.Load(), failureMemory) {
			return
		}
	}

	if s := m.socket.Load(); s != nil && !isRecent(s.openedAt, redialInterval*time.Duration(len(members))) {
		s.Close()
	}
}
