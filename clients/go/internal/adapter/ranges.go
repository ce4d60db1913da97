package main

import (
	"context"

	"quorate.invalid/quorate"
)

func (s *session) list(ctx context.Context, r request) (any, error) {
	prefix, options := listingOf(r)
	listing, err := s.client.List(ctx, prefix, options...)
	if err != nil {
		return nil, err
	}

	pairs := [][2]string{}
	for _, pair := range listing.KVs {
		pairs = append(pairs, [2]string{pair.Key, pair.Value})
	}
	return pairs, nil
}

func (s *session) stream(ctx context.Context, r request) (any, error) {
	prefix, options := listingOf(r)

	pairs := [][2]string{}
	for pair, err := range s.client.Stream(ctx, prefix, options...) {
		if err != nil {
			return nil, err
		}
		pairs = append(pairs, [2]string{pair.Key, pair.Value})
	}
	return pairs, nil
}

func (s *session) count(ctx context.Context, r request) (any, error) {
	prefix, options := listingOf(r)
	counted, err := s.client.Count(ctx, prefix, options...)
	if err != nil {
		return nil, err
	}
	return counted.Count, nil
}

func (s *session) delete(ctx context.Context, r request) (_ any, err error) {
	var done *quorate.DeleteResponse
	if r.End == "" {
		done, err = s.client.DeletePrefix(ctx, r.Key)
	} else {
		done, err = s.client.DeleteRange(ctx, r.Key, r.End)
	}

	if err != nil {
		return nil, err
	}
	return done.Deleted, nil
}

func listingOf(r request) (prefix string, options []quorate.ReadOption) {
	if r.End == "" {
		prefix = r.Key
	} else {
		options = append(options, quorate.WithRange(r.Key, r.End))
	}

	if r.Limit != 0 {
		options = append(options, quorate.WithLimit(r.Limit))
	}
	if r.Descending {
		options = append(options, quorate.WithDescending())
	}
	if r.KeysOnly {
		options = append(options, quorate.WithKeysOnly())
	}
	return prefix, options
}
