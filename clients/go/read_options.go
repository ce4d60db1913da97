package quorate

import (
	"context"
	"fmt"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// A ReadOption configures [Client.Get], [Client.List], [Client.Stream], [Client.Count] or [Client.Mirror].
type ReadOption func(*readOptions)

type readOptions struct {
	level       Level
	route       Route
	maxAge      time.Duration
	minRevision int64
	revision    int64
	isKeysOnly  bool
	listing     listing
}

// A listing holds the options that apply only to a read of several keys.
type listing struct {
	within       span
	after        string
	limit        int
	hasLimit     bool
	isDescending bool
}

// WithLevel reads at the given level.
func WithLevel(level Level) ReadOption {
	return func(o *readOptions) { o.level = level }
}

// WithRoute reads from a member that matches the route. With [RouteFollower], that is a follower read.
func WithRoute(route Route) ReadOption {
	return func(o *readOptions) { o.route = route }
}

// WithMaxAge reads at the level [Bounded]: the read sees every write that was acknowledged at least this long ago.
func WithMaxAge(age time.Duration) ReadOption {
	return func(o *readOptions) { o.level, o.maxAge = Bounded, age }
}

// WithMinRevision reads at the level [Session], from a member that has reached this revision. Use it to see a write of
// another client.
func WithMinRevision(revision int64) ReadOption {
	return func(o *readOptions) { o.level, o.minRevision = Session, revision }
}

// WithRevision reads the keys as they were at a past revision. The read fails with [ErrCompacted] if that is too old.
// With 0, it reads the current keys, as for the first page of a listing.
func WithRevision(revision int64) ReadOption {
	return func(o *readOptions) { o.revision = revision }
}

// WithKeysOnly leaves out the values.
func WithKeysOnly() ReadOption {
	return func(o *readOptions) { o.isKeysOnly = true }
}

// WithLimit lists at most this many keys, which must be at least 1. [ListResponse.More] says whether others follow.
func WithLimit(limit int) ReadOption {
	return func(o *readOptions) { o.listing.limit, o.listing.hasLimit = limit, true }
}

// WithRange lists only those keys of the prefix with start <= key < end. Both are whole keys, and an empty end means no
// upper bound. The empty prefix includes all keys.
func WithRange(start, end string) ReadOption {
	return func(o *readOptions) { o.listing.within = span{start, end} }
}

// WithAfter lists only the keys that follow this one in the listing's order. To get the next page, pass the last key of
// the previous one, and its revision with [WithRevision]. An empty key selects the first page.
func WithAfter(key string) ReadOption {
	return func(o *readOptions) { o.listing.after = key }
}

// WithDescending lists the keys from the last to the first.
func WithDescending() ReadOption {
	return func(o *readOptions) { o.listing.isDescending = true }
}

// A read holds checked options. The zero value is a linearizable read of the newest revision.
type read struct {
	plan        plan
	consistency *pb.Consistency
	revision    uint64
	isKeysOnly  bool
	isCountOnly bool
	listing     listing
}

func (c *Client) prepareRead(ctx context.Context, options []ReadOption) (_ read, err error) {
	o := readOptions{level: Linearizable, route: RouteAny}
	for _, option := range options {
		option(&o)
	}

	var p plan
	if o.level, err = ParseLevel(string(o.level)); err != nil {
		return read{}, err
	}
	if p.route, err = o.route.decode(); err != nil {
		return read{}, err
	}
	if err := o.check(); err != nil {
		return read{}, err
	}

	if o.level.isLocal() {
		p.lane = localLane
	}
	if o.level.prefersLeader() {
		p.route.isNearest = false
	}
	if p.route.isNearest {
		c.surveyIfDue(ctx)
	}

	consistency := &pb.Consistency{Level: levels[o.level], MaxAgeMs: uint64(o.maxAge.Milliseconds()), Route: p.route.encode()}
	if o.level == Session {
		consistency.MinRevision = max(uint64(o.minRevision), c.revision.Load())
	}
	return read{plan: p, consistency: consistency, revision: uint64(o.revision), isKeysOnly: o.isKeysOnly, listing: o.listing}, nil
}

func (o readOptions) check() error {
	switch within := o.listing.within; {
	case o.revision < 0 || o.minRevision < 0:
		return errInvalid("a revision cannot be negative")
	case o.level == Bounded && o.maxAge < time.Millisecond:
		return errInvalid("a bounded read needs WithMaxAge, with at least a millisecond")
	case o.level != Bounded && o.maxAge != 0, o.level != Session && o.minRevision != 0:
		return errInvalid("the options of the read choose different levels")
	case o.level == LeaderLocal && o.route == RouteFollower:
		return errInvalid("only the leader serves the level leader-local, so its route cannot be follower")
	case o.listing.hasLimit && o.listing.limit < 1:
		return errInvalid(fmt.Sprintf("the limit is %d, but must be at least 1", o.listing.limit))
	case within.end != "" && within.end < within.start:
		return errInvalid(fmt.Sprintf("the range ends at %q, before its start %q", within.end, within.start))
	}
	return nil
}

func (r read) revisionIn(header *pb.Header) int64 {
	if r.revision != 0 {
		return int64(r.revision)
	}
	return int64(header.GetRevision())
}

// spanOf returns the keys of a prefix that the listing selects.
func (l listing) spanOf(prefix string) span {
	keys := spanOfPrefix(prefix).intersect(l.within)
	if l.after != "" {
		return keys.after(l.after, l.isDescending)
	}
	return keys
}
