package quorate

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
)

// A sampler has the one loop that asks for the cluster's revision on behalf of all contacts of a client. It runs only while
// there are any.
type sampler struct {
	client *Client

	mutex     sync.Mutex
	contacts  map[*contact]struct{}
	isRunning bool
}

func newSampler(c *Client) *sampler {
	return &sampler{client: c, contacts: map[*contact]struct{}{}}
}

// track passes samples to k until the caller stops it.
func (s *sampler) track(k *contact) (stop func()) {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	s.contacts[k] = struct{}{}
	if !s.isRunning {
		s.isRunning = s.client.spawn(s.run)
	}

	return func() {
		s.mutex.Lock()
		defer s.mutex.Unlock()
		delete(s.contacts, k)
	}
}

func (s *sampler) run() {
	ctx, cancel := context.WithCancel(s.client.closed)
	defer cancel()

	// During an outage, one read waits, and this loop keeps checking the ages.
	asking := make(chan struct{}, 1)
	for sleep(ctx, confirmInterval) {
		contacts := s.allOrStop()
		if len(contacts) == 0 {
			return
		}

		for _, k := range contacts {
			k.isInContact()
		}
		if notify(asking) {
			s.client.spawn(func() {
				s.ask(ctx, contacts)
				<-asking
			})
		}
	}
}

// allOrStop returns the contacts. If there are none, the loop must end.
func (s *sampler) allOrStop() []*contact {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	s.isRunning = len(s.contacts) > 0
	return slices.Collect(maps.Keys(s.contacts))
}

func (s *sampler) ask(ctx context.Context, contacts []*contact) {
	positions := make([]uint64, len(contacts))
	for index, k := range contacts {
		positions[index], _ = k.position()
	}

	// Any key will do. A random one keeps a watch whose permission was revoked from failing the others for good.
	sample, err := s.client.sampleRevision(ctx, contacts[rand.N(len(contacts))].key)
	if err != nil {
		return
	}

	for index, k := range contacts {
		k.note(sample, positions[index])
	}
}
