package main

import "context"

func (s *session) lease(ctx context.Context, r request) (any, error) {
	lease, err := s.client.Lease(ctx, seconds(r.TTL))
	if err != nil {
		return nil, err
	}

	r.send("item", lease.ID())
	<-lease.Context().Done()
	return nil, nil
}

func (s *session) register(ctx context.Context, r request) (any, error) {
	_, err := s.client.Register(ctx, r.Key, "x", seconds(r.TTL))
	return nil, err
}
