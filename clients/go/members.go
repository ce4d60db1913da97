package quorate

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
)

// A memberList has a member for each endpoint, followed by those for the further addresses of names. It only grows, so
// an index stays valid.
type memberList struct {
	mutex sync.Mutex
	list  atomic.Pointer[[]*member]
}

func (l *memberList) all() []*member {
	if list := l.list.Load(); list != nil {
		return *list
	}
	return nil
}

// forEach calls f for all members at once, and waits for those calls. It includes the members that are added meanwhile,
// because the first call to a name adds one for each further address.
func (l *memberList) forEach(f func(*member)) {
	for done := 0; done < len(l.all()); {
		var calls sync.WaitGroup
		for _, m := range l.all()[done:] {
			calls.Go(func() { f(m) })
			done++
		}
		calls.Wait()
	}
}

func (l *memberList) add(m *member) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	l.list.Store(new(append(slices.Clone(l.all()), m)))
}

// connect adds the first member of each endpoint.
func (c *Client) connect() error {
	security := transportSecurity(c.config)
	for _, text := range c.config.Endpoints {
		e, err := parseEndpoint(text, c.config.TLS != nil)
		if err != nil {
			return err
		}

		d := &dialer{endpoint: e, lookUp: c.config.lookUp, members: 1, inUse: map[*member]target{}}
		// Further members have the options of the first, so they cannot fail.
		d.addMember = func() { _ = c.addMember(d, security) }
		if err := c.addMember(d, security); err != nil {
			return err
		}
	}
	return nil
}

func (c *Client) addMember(d *dialer, security credentials.TransportCredentials) error {
	m, err := newMember(d, security, c.config.DialOptions)
	if err != nil {
		return fmt.Errorf("quorate: the endpoint %q: %w", d.endpoint, err)
	}
	c.members.add(m)

	c.spawn((&monitor{client: c, member: m}).run)
	isOpen := c.spawn(func() {
		defer m.conn.Close()
		c.followRole(m)
	})
	if !isOpen {
		m.conn.Close()
	}
	return nil
}

// recentFailure tells a caller why its wait is taking so long. A member's response says more than a broken connection.
func (c *Client) recentFailure() (found *Error) {
	for _, m := range c.members.all() {
		if isRecent(m.failedAt.Load(), warningInterval) && (found == nil || found.Reason == ReasonConnection) {
			found = m.failure.Load()
		}
	}
	return found
}
