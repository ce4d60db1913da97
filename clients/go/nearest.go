package quorate

import (
	"context"
	"sync"
	"time"

	health "google.golang.org/grpc/health/grpc_health_v1"
)

const (
	// surveyInterval is how often the round trips are measured, while the program reads with RouteNearest.
	surveyInterval = 10 * time.Second

	// Only the fastest of a member's probes counts, because the first may include the time to connect.
	surveyProbes = 3

	// A member that has not responded to its probes within surveyTimeMax is not near.
	surveyTimeMax = 2 * time.Second

	// The first reads wait for a result for at most surveyWaitMax, or a quarter of their time.
	surveyWaitMax = 500 * time.Millisecond
)

// A survey measures the round trip to each member.
type survey struct {
	mutex   sync.Mutex
	beganAt int64         // an uptime
	isReady chan struct{} // closed once the nearest member is known, or the wait for it is over
}

// surveyIfDue starts a measurement in the background if the last one is old. It waits only for the first.
func (c *Client) surveyIfDue(ctx context.Context) {
	isReady := c.survey.start(c)
	select {
	case <-isReady:
		return
	default:
	}

	wait := surveyWaitMax
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/4)
	}
	select {
	case <-isReady:
	case <-ctx.Done():
	case <-time.After(wait):
	}
}

func (s *survey) start(c *Client) (isReady <-chan struct{}) {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	if isRecent(s.beganAt, surveyInterval) {
		return s.isReady
	}
	s.beganAt = uptime()

	noteReady := func() {}
	if s.isReady == nil {
		s.isReady = make(chan struct{})
		noteReady = sync.OnceFunc(func() { close(s.isReady) })
	}
	c.spawn(func() { c.measureAll(noteReady) })
	return s.isReady
}

// measureAll calls noteReady when the first member has responded to all its probes, because that is the nearest one.
func (c *Client) measureAll(noteReady func()) {
	defer noteReady()
	ctx, cancel := context.WithTimeout(c.closed, surveyTimeMax)
	defer cancel()

	c.members.forEach(func(m *member) {
		roundTrip := m.measure(ctx)
		m.roundTrip.Store(int64(roundTrip))
		if roundTrip != 0 {
			noteReady()
		}
	})
}

// measure returns the shortest round trip, or 0 if a probe fails.
func (m *member) measure(ctx context.Context) time.Duration {
	shortest := surveyTimeMax
	for range surveyProbes {
		sent := time.Now()
		if _, err := health.NewHealthClient(m.conn).Check(ctx, &health.HealthCheckRequest{}); err != nil {
			return 0
		}
		shortest = min(shortest, time.Since(sent)+1)
	}
	return shortest
}
