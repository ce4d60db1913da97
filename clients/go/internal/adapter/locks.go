package main

import (
	"context"
	"time"

	"quorate.invalid/quorate"
)

const step = 50 * time.Millisecond

func (s *session) lockOf(r request) *quorate.Lock {
	lock, _ := s.locks.Load(r.Lock)
	return lock.(*quorate.Lock)
}

func (s *session) lock(ctx context.Context, r request) (any, error) {
	options := []quorate.LockOption{quorate.WithLockTTL(seconds(r.TTL))}
	if r.Shared {
		options = append(options, quorate.WithShared())
	}
	if r.Permits != 0 {
		options = append(options, quorate.WithPermits(r.Permits))
	}

	lock, err := s.client.Lock(ctx, r.Key, options...)
	if err != nil {
		return nil, err
	}

	s.locks.Store(r.ID, lock)
	return lock.Token(), nil
}

func (s *session) unlock(ctx context.Context, r request) (any, error) {
	return nil, s.lockOf(r).Unlock(ctx)
}

func (s *session) held(_ context.Context, r request) (any, error) {
	return s.lockOf(r).Context().Err() == nil, nil
}

// work checks a joined context, as docs/go.md teaches for work that must also stop at a shutdown.
func (s *session) work(_ context.Context, r request) (any, error) {
	work, stop := s.lockOf(r).Join(context.Background())
	defer stop()

	var lastStep any
	for {
		now := time.Now()
		if work.Err() != nil {
			return lastStep, nil
		}

		if lastStep == nil {
			r.send("item", "started")
		}
		lastStep = float64(now.UnixMicro()) / 1e6
		time.Sleep(step)
	}
}

func (s *session) lead(_ context.Context, r request) (any, error) {
	serve := func(ctx context.Context, term *quorate.Leadership) error {
		r.send("item", term.Token())
		<-ctx.Done()
		return nil
	}
	return nil, s.client.Elect(context.Background(), r.Key, "", serve, quorate.WithLockTTL(seconds(r.TTL)))
}

func (s *session) observe(_ context.Context, r request) (any, error) {
	for leader, err := range s.client.Observe(context.Background(), r.Key) {
		if err != nil {
			return nil, err
		}

		if leader == (quorate.Leader{}) {
			r.send("item", nil)
		} else {
			r.send("item", []any{leader.Token, leader.Value})
		}
	}
	return nil, nil
}
