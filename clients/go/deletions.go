package quorate

import (
	"context"
	"sync"
)

// A deletionCounter counts the entries that leave a queue, with one watch for all of a client's waiters. It may count too
// many, such as entries behind a waiter, or those that its read has seen leave. That waiter then only reads again early.
type deletionCounter struct {
	client *Client
	name   string

	mutex        sync.Mutex
	deleted      uint64
	countdowns   map[*countdown]struct{} // those that have not ended
	stopWatch    context.CancelFunc      // nil while there are no countdowns
	watchedAfter uint64                  // the watch reports the deletions after this revision
}

// A countdown is one waiter's wait for a number of deletions. The counter's mutex guards its fields.
type countdown struct {
	counter  *deletionCounter
	target   uint64
	ready    chan struct{} // notified when it has ended
	hasEnded bool
	err      error
}

func (d *deletionCounter) count() uint64 {
	d.mutex.Lock()
	defer d.mutex.Unlock()

	return d.deleted
}

// countDown starts to wait for the deletions that p needs. The caller must close the result.
func (d *deletionCounter) countDown(p position, ready chan struct{}) *countdown {
	d.mutex.Lock()
	defer d.mutex.Unlock()

	// A deletion after the read cannot have been counted before the read began, so the target misses none.
	c := &countdown{counter: d, target: p.deletionsBefore + uint64(p.deletions), ready: ready}

	// If another waiter has just started the watch from a later read, this one must read again.
	if d.deleted >= c.target || d.stopWatch != nil && d.watchedAfter > p.revision {
		c.hasEnded = true
		notify(ready)
		return c
	}

	if d.stopWatch == nil {
		ctx, stop := context.WithCancel(context.Background())
		d.countdowns, d.stopWatch, d.watchedAfter = map[*countdown]struct{}{}, stop, p.revision
		d.client.spawn(func() { d.watch(ctx, p.revision) })
	}
	d.countdowns[c] = struct{}{}
	return c
}

// watch counts the deletions after revision, until no countdown is left.
func (d *deletionCounter) watch(ctx context.Context, revision uint64) {
	s := &subscription{keys: queueKeys(d.name), progress: entryProgressInterval, ready: make(chan struct{}, 1), next: revision + 1}
	defer d.client.watches.add(s).close()

	for ctx.Err() == nil {
		change, err := s.receive(ctx)
		d.apply(ctx, change, err)
		if err != nil {
			return
		}
	}
}

// apply ends the countdowns that a change completes, or all of them if the watch has failed.
func (d *deletionCounter) apply(ctx context.Context, change change, err error) {
	d.mutex.Lock()
	defer d.mutex.Unlock()

	// Any countdowns that exist now belong to a newer watch.
	if ctx.Err() != nil {
		return
	}

	for _, event := range change.events {
		if event.GetDeleted() && mayBeEntry(d.name, string(event.GetKv().GetKey())) {
			d.deleted++
		}
	}
	for c := range d.countdowns {
		if err != nil || d.deleted >= c.target {
			d.end(c, err)
		}
	}
}

// end needs the mutex.
func (d *deletionCounter) end(c *countdown, err error) {
	if c.hasEnded {
		return
	}
	c.hasEnded, c.err = true, err
	notify(c.ready)

	delete(d.countdowns, c)
	if len(d.countdowns) == 0 {
		d.stopWatch()
		d.stopWatch = nil
	}
}

// poll is like [subscription.poll], but the change is always empty.
func (c *countdown) poll() (_ change, ok bool, _ error) {
	c.counter.mutex.Lock()
	defer c.counter.mutex.Unlock()

	return change{}, c.hasEnded, c.err
}

func (c *countdown) close() {
	c.counter.mutex.Lock()
	defer c.counter.mutex.Unlock()

	c.counter.end(c, nil)
}
