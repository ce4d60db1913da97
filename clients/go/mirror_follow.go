package quorate

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// mirrorBytesMax keeps a prefix that grows unexpectedly from using up the program's memory. A larger mirror ends.
const mirrorBytesMax = 256 << 20

// run follows the changes until the mirror is closed, or meets an error that cannot heal.
func (m *Mirror) run() {
	c := m.client
	defer c.sampler.track(m.contact)()

	var err error
	for err == nil {
		err = c.persist(m.ctx, "follow a prefix", slog.String("prefix", m.prefix), mayHeal, m.followAndReload)
	}

	if m.ctx.Err() == nil {
		c.config.Logger.Error("quorate: a mirror has ended, and keeps its last copy", "prefix", m.prefix, "error", err)
		m.end(err)
	}
}

// followAndReload follows the changes for as long as the history allows, and then reads all keys again.
func (m *Mirror) followAndReload(ctx context.Context) error {
	err := m.follow(ctx)
	for ; limitKindOf(err) == limitMember; err = m.follow(ctx) {
		if m.contact.suspend(true) {
			m.client.config.Logger.Warn("quorate: cannot follow a prefix: trying again", "prefix", m.prefix, "reason", ReasonOverloaded, "error", text(err))
		}
		sleep(ctx, confirmInterval)
	}

	if err != nil && !isOutsideHistory(err) {
		return err
	}
	return m.load(ctx, read{})
}

// follow applies the changes of a watch. It returns nil once the cluster has gone back behind the copy.
func (m *Mirror) follow(ctx context.Context) error {
	snapshot := m.Snapshot()
	s := m.client.watches.add(&subscription{
		keys:          withPrefix(m.prefix),
		next:          uint64(snapshot.revision) + 1,
		progress:      confirmInterval,
		wantsProgress: true,
		ready:         make(chan struct{}, 1),
	})
	defer s.close()
	m.watch.Store(s)

	for hasStarted := false; ; {
		if !hasStarted && s.hasStarted() {
			hasStarted = true
			m.contact.suspend(false)
		}
		if _, isGoneBack := m.contact.position(); isGoneBack {
			return nil
		}
		change, err := s.receiveOrWake(ctx)
		if err != nil {
			return err
		}

		snapshot = Snapshot{applyEvents(snapshot.keys, change.events), int64(change.revision)}
		if err := checkMirrorSize(snapshot.keys); err != nil {
			return err
		}

		// Publish first, because the contact vouches for the published copy.
		m.current.Store(new(snapshot))
		m.contact.advance(change.revision)
		m.advanced.fire()
		if len(change.events) > 0 {
			m.changed.fire()
		}
	}
}

// load reads all keys at one revision, and publishes them.
func (m *Mirror) load(ctx context.Context, r read) error {
	// A restarted member may need a quorum for eventual reads, because those must not go back in time. A new mirror has
	// seen nothing yet, and a session read says so.
	if r.consistency.GetLevel() == pb.Level_EVENTUAL {
		r.consistency.Level = pb.Level_SESSION
	}

	var built treeBuilder
	began, p := time.Now(), m.client.newPager(m.prefix, r)
	err := p.run(ctx, func(page []*pb.KeyValue) bool {
		for _, kv := range page {
			built.add(keyValueOf(kv))
		}
		return built.tree.bytes <= mirrorBytesMax
	})
	if err != nil {
		return err
	}
	if err := checkMirrorSize(built.tree); err != nil {
		return err
	}

	loaded := sample{revision: p.read.revision}
	if evidence := evidenceOf(p.evidence); evidence.HasMaxAge {
		loaded.at = began.Add(-evidence.MaxAge)
	}

	m.current.Store(&Snapshot{built.tree, int64(loaded.revision)})
	m.contact.restart(loaded)
	m.advanced.fire()
	m.changed.fire()
	return nil
}

// wake tells the loops of Changes and the mirror's own that the contact has changed.
func (m *Mirror) wake() {
	m.changed.fire()
	if s := m.watch.Load(); s != nil {
		notify(s.ready)
	}
}

func applyEvents(keys tree, events []*pb.Event) tree {
	for _, event := range events {
		if event.GetDeleted() {
			keys = keys.without(string(event.GetKv().GetKey()))
		} else {
			keys = keys.with(keyValueOf(event.GetKv()))
		}
	}
	return keys
}

func checkMirrorSize(keys tree) error {
	if keys.bytes <= mirrorBytesMax {
		return nil
	}
	message := fmt.Sprintf("the mirror needs at least %d bytes, but may use %d: choose a longer prefix", keys.bytes, mirrorBytesMax)
	return &Error{Reason: ReasonTooLarge, Message: message}
}
