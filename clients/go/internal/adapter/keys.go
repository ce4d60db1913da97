package main

import (
	"context"
	"strconv"
	"strings"
	"time"

	"quorate.invalid/quorate"
)

func (s *session) put(ctx context.Context, r request) (any, error) {
	var options []quorate.WriteOption
	if r.Lock != 0 {
		options = append(options, quorate.WithGuard(s.lockOf(r).Guard()))
	}
	if r.TTL != 0 {
		options = append(options, quorate.WithTTL(seconds(r.TTL)))
	}
	if r.Lease != 0 {
		options = append(options, quorate.WithLease(r.Lease))
	}

	put, err := s.client.Put(ctx, r.Key, strings.Repeat("x", r.Size), options...)
	if err != nil {
		return nil, err
	}
	return put.Revision, nil
}

func (s *session) get(ctx context.Context, r request) (any, error) {
	options := readOptions(r)
	if r.Route != "" {
		route, err := quorate.ParseRoute(r.Route)
		if err != nil {
			return nil, err
		}
		options = append(options, quorate.WithRoute(route))
	}

	got, err := s.client.Get(ctx, r.Key, options...)
	if err != nil {
		return nil, err
	}
	evidence := map[string]any{"level": got.Evidence.Level, "mechanism": got.Evidence.Mechanism, "role": got.Evidence.Role}
	return map[string]any{"size": sizeOf(got.Value, got.Found), "member": got.Evidence.MemberID, "evidence": evidence}, nil
}

func readOptions(r request) (options []quorate.ReadOption) {
	switch r.Level {
	case "":
	case quorate.Bounded:
		options = append(options, quorate.WithMaxAge(time.Minute))
	case quorate.Session:
		options = append(options, quorate.WithMinRevision(1))
	default:
		options = append(options, quorate.WithLevel(r.Level))
	}

	if r.Revision != nil {
		options = append(options, quorate.WithRevision(*r.Revision))
	}
	return options
}

func (s *session) txn(ctx context.Context, r request) (any, error) {
	var ops []quorate.Op
	for _, key := range r.Gets {
		ops = append(ops, quorate.OpGet(key))
	}
	for _, key := range r.Puts {
		put := quorate.OpPut(key, "x")
		if r.TTL != 0 {
			put = put.WithTTL(seconds(r.TTL))
		}
		if r.Lease != 0 {
			put = put.WithLease(r.Lease)
		}
		ops = append(ops, put)
	}

	done, err := s.client.Txn(ctx, quorate.Txn{Then: ops})
	if err != nil {
		return nil, err
	}

	sizes := []any{}
	for _, result := range done.Results[:len(r.Gets)] {
		sizes = append(sizes, sizeOf(result.Value, result.Found))
	}
	return sizes, nil
}

func (s *session) increment(ctx context.Context, r request) (any, error) {
	done, err := s.client.Update(ctx, r.Key, func(old quorate.KeyValue, _ bool) (string, error) {
		number, err := strconv.Atoi(old.Value)
		return strconv.Itoa(number + 1), err
	})
	if err != nil {
		return nil, err
	}
	return done.Value, nil
}

// sizeOf returns nil for a missing key.
func sizeOf(value string, found bool) any {
	if !found {
		return nil
	}
	return len(value)
}
