package main

import (
	"context"
	"time"

	"quorate.invalid/quorate"
)

func (s *session) watch(_ context.Context, r request) (any, error) {
	var options []quorate.WatchOption
	if r.Previous {
		options = append(options, quorate.WithPrevKV())
	}

	var start int64
	if r.Revision != nil {
		start = *r.Revision
	}

	changes := s.client.WatchPrefix(context.Background(), r.Key, start, options...)
	r.send("item", "started")
	time.Sleep(seconds(r.Delay))

	for change, err := range changes {
		if err != nil {
			return nil, err
		}
		for _, event := range change.Events {
			if event.PrevKV == nil {
				r.send("item", event.Key)
			} else {
				r.send("item", [2]string{event.Key, event.PrevKV.Value})
			}
		}
	}
	return nil, nil
}

func (s *session) mirror(ctx context.Context, r request) (any, error) {
	mirror, err := s.client.Mirror(ctx, r.Key)
	if err != nil {
		return nil, err
	}
	defer mirror.Close()

	var reported any
	for _, err := range mirror.Changes(context.Background()) {
		if err != nil {
			return nil, err
		}
		if isInContact := mirror.IsInContact(); isInContact != reported {
			r.send("item", isInContact)
			reported = isInContact
		}
	}
	return nil, nil
}

func (s *session) snapshots(ctx context.Context, r request) (any, error) {
	mirror, err := s.client.Mirror(ctx, r.Key)
	if err != nil {
		return nil, err
	}
	defer mirror.Close()

	for snapshot, err := range mirror.Changes(context.Background()) {
		if err != nil {
			return nil, err
		}

		pairs := [][2]string{}
		for pair := range snapshot.All() {
			pairs = append(pairs, [2]string{pair.Key, pair.Value})
		}
		r.send("item", pairs)
	}
	return nil, nil
}
