package quorate

import (
	"context"
	"fmt"
	"iter"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

const (
	// progressInterval is how often a quiet watch learns its member's revision. That keeps the revision at which it
	// would resume ahead of compaction.
	progressInterval = 2 * time.Second

	// Every member accepts a request with a key of this length. One that is too large would end the stream of all watches.
	safeKeyBytesMax = 32 << 10
)

// A WatchResponse holds the changes that one revision has made to the watched keys.
type WatchResponse struct {
	Revision int64
	Events   []Event

	// OutOfContact is set only with [WithContactReports], in a response without events.
	OutOfContact bool
}

// An Event is a change of a key.
type Event struct {
	KeyValue // after a deletion, only Key and ModRevision are set
	Deleted  bool

	// PrevKV is the key before the change. It is nil without [WithPrevKV], if the change has created the key, and if a
	// compaction has discarded that version. A key that was created has Version 1.
	PrevKV *KeyValue
}

// A WatchOption configures [Client.Watch], [Client.WatchPrefix] or [Client.Observe].
type WatchOption func(*watchOptions)

type watchOptions struct {
	wantsPrev, reportsContact bool
}

// WithPrevKV makes each event of a watch carry the key's previous value, in [Event.PrevKV].
func WithPrevKV() WatchOption {
	return func(o *watchOptions) { o.wantsPrev = true }
}

// WithContactReports makes a watch or an observer report when it is out of contact, which otherwise looks as if nothing
// changed. That is the case when it may lack a write that is five seconds old, because the cluster is unreachable or has no
// quorum, or because the loop is too slow.
//
// A watch then gets a response without events that has OutOfContact set, and another without it once it has caught up. It
// misses no change in between. An observer gets a [Leader] that has only OutOfContact set, and later the current leader.
//
// This costs the client one linearizable read a second, for all its watches and mirrors together.
func WithContactReports() WatchOption {
	return func(o *watchOptions) { o.reportsContact = true }
}

func collectWatchOptions(options []WatchOption) (o watchOptions) {
	for _, option := range options {
		option(&o)
	}
	return o
}

// Watch reports each change of a key once and in order, beginning at the revision start. To continue from a read, pass
// its Revision plus one.
//
// With 0, the watch reports every change that is made after Watch has returned, and none of the writes that this client
// had finished before the call. Watch then waits until the cluster has named its revision, or until ctx ends. After a
// second without a quorum, any member can name it, so the watch may also report earlier changes by other clients.
//
// The watch uses no resources outside a loop. Each loop begins at the same revision, and catches up from the history.
// If the call has failed, the loop gets that error.
//
// If start lies beyond the cluster's next revision, it must come from another cluster, and the watch fails with
// [ReasonFutureRevision]. If you store a revision, store [Client.ClusterID] with it, and pass that as
// [Config.ClusterID].
//
// If its member fails or is cut off, the watch resumes on another. Unless you leave the loop, its last element is
// an error: that of ctx, or [ErrCompacted] if the changes are no longer available, for example. All watches of a client
// share one stream, and a slow loop delays no others. A watch that its member has no room for tries the other members, and
// fails with [ReasonOverloaded] if none has room within five seconds.
//
// During an outage, the loop waits silently, unless you pass [WithContactReports].
func (c *Client) Watch(ctx context.Context, key string, start int64, options ...WatchOption) iter.Seq2[WatchResponse, error] {
	return c.watch(ctx, oneKey(key), key, start, collectWatchOptions(options))
}

// WatchPrefix is like [Client.Watch], for all keys that begin with prefix.
func (c *Client) WatchPrefix(ctx context.Context, prefix string, start int64, options ...WatchOption) iter.Seq2[WatchResponse, error] {
	return c.watch(ctx, withPrefix(prefix), firstKeyOf(prefix), start, collectWatchOptions(options))
}

// watch needs the first of the keys, which a user who may watch them may also read.
func (c *Client) watch(
	ctx context.Context, keys *pb.Keys, firstKey string, start int64, o watchOptions,
) iter.Seq2[WatchResponse, error] {
	if start == 0 {
		var err error
		if start, err = c.findStart(ctx, firstKey); err != nil {
			return func(yield func(WatchResponse, error) bool) { yield(WatchResponse{}, err) }
		}
	}

	return func(yield func(WatchResponse, error) bool) {
		if err := c.checkWatch(ctx, firstKey, start); err != nil {
			yield(WatchResponse{}, err)
			return
		}

		s := &subscription{keys: keys, progress: progressInterval, ready: make(chan struct{}, 1), next: uint64(start)}
		s.wantsPrev, s.wantsProgress = o.wantsPrev, o.reportsContact
		if o.reportsContact {
			s.progress = confirmInterval
		}
		defer c.watches.add(s).close()

		var err error
		if o.reportsContact {
			err = c.relayWithContact(ctx, s, firstKey, yield)
		} else {
			err = relay(ctx, s, yield)
		}
		if err != nil {
			yield(WatchResponse{}, err)
		}
	}
}

// relay passes the changes of s to a loop. It returns nil if the loop has ended.
func relay(ctx context.Context, s *subscription, yield func(WatchResponse, error) bool) error {
	for {
		change, err := s.receive(ctx)
		if err != nil || !yield(watchResponseOf(change), nil) {
			return err
		}
	}
}

// relayWithContact is like relay, but also reports each loss and return of the contact.
func (c *Client) relayWithContact(ctx context.Context, s *subscription, key string, yield func(WatchResponse, error) bool) error {
	// A new watch gets the usual time for its first confirmation.
	k := &contact{key: key, wake: func() { notify(s.ready) }}
	k.restart(sample{revision: s.position(), at: time.Now()})
	defer c.sampler.track(k)()

	for wasInContact := true; ; {
		change, err := s.receiveOrWake(ctx)
		if err != nil || len(change.events) > 0 && !yield(watchResponseOf(change), nil) {
			return err
		}

		k.advance(change.revision)
		reached, isGoneBack := k.position()
		if isGoneBack {
			message := fmt.Sprintf("the watch is at revision %d, which the cluster has not reached: read the keys again", reached)
			return &Error{Reason: ReasonFutureRevision, Message: message}
		}

		// A watch that has never found room has no contact to lose. Its members have responded, so this is no outage.
		isInContact := k.isInContact()
		if !isInContact && s.lacksRoom() {
			return &Error{Reason: ReasonOverloaded, Message: "no member has room for the watch", limitKind: limitMember}
		}
		if isInContact != wasInContact && !yield(WatchResponse{Revision: int64(reached), OutOfContact: !isInContact}, nil) {
			return nil
		}
		wasInContact = isInContact
	}
}

func (c *Client) checkWatch(ctx context.Context, key string, start int64) (err error) {
	if start < 0 {
		return errInvalid("a revision cannot be negative")
	}
	if len(key) > safeKeyBytesMax {
		_, err = c.get(ctx, key, read{isCountOnly: true})
	}
	return err
}

// isOutsideHistory reports whether a watch has ended because the cluster no longer has its revision, or has gone back
// behind it. Reading the keys again gives a revision from which a new watch works.
func isOutsideHistory(err error) bool {
	return failedWith(err, ReasonCompacted) || failedWith(err, ReasonFutureRevision)
}

func watchResponseOf(change change) WatchResponse {
	events := make([]Event, len(change.events))
	for i, event := range change.events {
		events[i] = Event{KeyValue: keyValueOf(event.GetKv()), Deleted: event.GetDeleted()}
		if prev := event.GetPrevKv(); prev != nil {
			events[i].PrevKV = new(keyValueOf(prev))
		}
	}
	return WatchResponse{Revision: int64(change.revision), Events: events}
}
