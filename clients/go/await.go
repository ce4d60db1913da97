package quorate

import (
	"context"

	"quorate.invalid/quorate/internal/pb"
)

// awaitChange waits until any of these keys has changed after revision. It uses a watch for each key.
func (c *Client) awaitChange(ctx context.Context, revision uint64, keys []string) error {
	ready := make(chan struct{}, 1)
	var subscriptions []*subscription
	for _, key := range keys {
		s := c.watches.subscribe(oneKey(key), revision+1, entryProgressInterval, ready)
		defer s.close()
		subscriptions = append(subscriptions, s)
	}

	c.watches.await(ctx, ready)
	for _, s := range subscriptions {
		if _, ok, err := s.poll(); ok {
			return err
		}
	}
	return c.watches.checkOpen(ctx)
}

// awaitChangeIn is like awaitChange, but uses one watch of a range that contains the keys.
func (c *Client) awaitChangeIn(ctx context.Context, watched *pb.Keys, revision uint64, keys []string) error {
	s := c.watches.subscribe(watched, revision+1, entryProgressInterval, make(chan struct{}, 1))
	defer s.close()

	isAwaited := make(map[string]bool, len(keys))
	for _, key := range keys {
		isAwaited[key] = true
	}

	for {
		change, err := s.receive(ctx)
		if err != nil {
			return err
		}

		for _, event := range change.events {
			if isAwaited[string(event.GetKv().GetKey())] {
				return nil
			}
		}
	}
}
