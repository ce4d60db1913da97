package main

import (
	"context"

	"quorate.invalid/quorate"
)

func (s *session) watch(ctx context.Context, r request) (any, error) {
	// A caller cannot tell when a watch from 0 has begun, so the module's guide starts a watch after a read.
	if r.Revision == nil {
		got, err := s.client.Get(ctx, r.Key)
		if err != nil {
			return nil, err
		}
		r.Revision = new(got.Revision + 1)
	}
	r.send("item", "started")

	var options []quorate.WatchOption
	if r.Previous {
		options = append(options, quorate.WithPrevKV())
	}

	for change, err := range s.client.WatchPrefix(context.Background(), r.Key, *r.Revision, options...) {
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
