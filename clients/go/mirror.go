package quorate

import (
	"context"
	"iter"
	"sync/atomic"
	"time"
)

// The pause after which Sync asks the watch for its progress again begins at promptPauseMin, and doubles.
const (
	promptPauseMin = 2 * time.Millisecond
	promptPauseMax = 100 * time.Millisecond
)

// A Mirror is a copy of all keys under a prefix, in this process's memory. It is always the whole prefix at one revision, so
// it never shows half of a transaction. It is safe for concurrent use.
type Mirror struct {
	client  *Client
	prefix  string
	contact *contact
	watch   atomic.Pointer[subscription]

	ctx context.Context // its cause is the reason why the mirror has ended
	end context.CancelCauseFunc

	current  atomic.Pointer[Snapshot]
	changed  signal // fires when the keys or the contact have changed
	advanced signal // fires when the contact's position may have grown
}

// Mirror reads the keys that begin with prefix, and follows their changes in the background until you call [Mirror.Close].
// ctx and the options, which can choose a level and a route, apply only to that first read. To open a mirror without a
// quorum, pass WithLevel([Eventual]).
//
// During an outage, and while no member has room for its watch, the mirror keeps its copy, and [Mirror.IsInContact] returns
// false. It reads all keys again if a compaction has discarded changes that it needs, or if the cluster's disks were rolled
// back.
//
// The mirror ends if it exceeds 256 MiB, if its permission is revoked, or if the endpoints lead to another cluster, as after
// a restore. It then keeps its last copy, and [Mirror.Changes] and [Mirror.Sync] report the cause.
func (c *Client) Mirror(ctx context.Context, prefix string, options ...ReadOption) (*Mirror, error) {
	r, err := c.prepareRead(ctx, options)
	if err != nil {
		return nil, err
	}
	if r.listing != (listing{}) || r.isKeysOnly || r.revision != 0 {
		return nil, errInvalid("a mirror has the newest values of a whole prefix, so its options can choose only a level and a route")
	}

	m := &Mirror{client: c, prefix: prefix}
	m.contact = &contact{key: firstKeyOf(prefix), wake: m.wake}
	if err := m.load(ctx, r); err != nil {
		return nil, err
	}

	m.ctx, m.end = context.WithCancelCause(c.closed)
	if !c.spawn(m.run) {
		return nil, errClosed()
	}
	return m, nil
}

// Snapshot returns the current copy, without a request. It can lack a write that has just returned, even one of this
// process. [Mirror.Sync] waits for such writes.
func (m *Mirror) Snapshot() Snapshot {
	return *m.current.Load()
}

// Changes reports the current snapshot, and then the newest one whenever the keys have changed. Several changes can arrive
// as one, so a slow loop never falls behind. It also reports a snapshot whenever [Mirror.IsInContact] has changed. Any number
// of loops can run at once.
//
// Unless you leave the loop, its last element is an error: that of ctx, or the reason why the mirror has ended.
func (m *Mirror) Changes(ctx context.Context) iter.Seq2[Snapshot, error] {
	return func(yield func(Snapshot, error) bool) {
		// The loop's body asks for the contact itself, so it may see an outage that is over before the next iteration.
		type state struct {
			keys  tree
			flips uint64
		}

		for last := (*state)(nil); ; {
			changed := m.changed.next()
			if err := m.checkOpen(ctx); err != nil {
				yield(Snapshot{}, err)
				return
			}

			// Read the contact first, so that a snapshot is never older than the contact that comes with it.
			flips := m.contact.countFlips()
			snapshot := m.Snapshot()
			now := state{snapshot.keys, flips}
			if (last == nil || now != *last) && !yield(snapshot, nil) {
				return
			}
			last = &now

			select {
			case <-changed:
			case <-ctx.Done():
			case <-m.ctx.Done():
			}
		}
	}
}

// Sync returns a snapshot with every write that was acknowledged before the call, to any client. Later snapshots have them
// too. It costs one linearizable read, however many keys there are.
func (m *Mirror) Sync(ctx context.Context) (Snapshot, error) {
	if err := m.checkOpen(ctx); err != nil {
		return Snapshot{}, err
	}

	before, _ := m.contact.position()
	s, err := m.sample(ctx)
	if err != nil {
		return Snapshot{}, err
	}
	m.contact.note(s, before)

	if err := m.reach(ctx, s.revision); err != nil {
		return Snapshot{}, err
	}
	m.contact.note(s, 0)
	return m.Snapshot(), nil
}

// sample asks the cluster for its revision, until ctx or the mirror ends.
func (m *Mirror) sample(ctx context.Context) (sample, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()

	s, err := m.client.sampleRevision(ctx, m.contact.key)
	if err != nil && m.ctx.Err() != nil {
		return sample{}, m.checkOpen(ctx)
	}
	return s, err
}

// reach waits until the copy is at revision. If no key of the prefix has changed, only a progress report shows that.
func (m *Mirror) reach(ctx context.Context, revision uint64) error {
	var promptAgain <-chan time.Time
	for pause := promptPauseMin; ; {
		advanced := m.advanced.next()
		if reached, isGoneBack := m.contact.position(); reached >= revision && !isGoneBack {
			return nil
		}
		if err := m.checkOpen(ctx); err != nil {
			return err
		}

		// A report that is too old must not prompt the next one at once, because the member may lag for long.
		if promptAgain == nil {
			if s := m.watch.Load(); s != nil {
				s.prompt()
			}
			promptAgain = time.After(pause)
		}

		select {
		case <-advanced:
		case <-promptAgain:
			promptAgain, pause = nil, min(2*pause, promptPauseMax)
		}
	}
}

// Age returns a bound on the copy's staleness: it has every write that was acknowledged at least this long ago. In a healthy
// cluster, the age stays below three seconds, and changes arrive much sooner. It is the largest Duration while it is
// unknown, as in a mirror that was opened without a quorum.
func (m *Mirror) Age() time.Duration {
	return m.contact.age()
}

// IsInContact reports whether the mirror is running, and its [Mirror.Age] is below five seconds.
func (m *Mirror) IsInContact() bool {
	return m.ctx.Err() == nil && m.contact.isInContact()
}

// Close stops following the changes. [Mirror.Changes] and [Mirror.Sync] then fail with [ErrClosed]. It always returns nil.
func (m *Mirror) Close() error {
	m.end(&Error{Reason: ReasonCanceled, Message: "the mirror is closed", causes: []error{ErrClosed}})
	return nil
}

func (m *Mirror) checkOpen(ctx context.Context) error {
	switch cause := context.Cause(m.ctx); {
	case cause == ErrClosed:
		return errClosed()
	case cause != nil:
		return cause
	case ctx.Err() != nil:
		return interrupted(ctx, nil)
	}
	return nil
}
