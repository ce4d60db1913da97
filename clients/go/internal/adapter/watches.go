package main

import "context"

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

	for change, err := range s.client.WatchPrefix(context.Background(), r.Key, *r.Revision) {
		if err != nil {
			return nil, err
		}
		for _, event := range change.Events {
			r.send("item", event.Key)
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
