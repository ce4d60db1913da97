package quorate

import (
	"context"
	"math"
	"sync"
	"time"
)

const (
	// confirmInterval is how often the client asks for the cluster's revision, and a stream with tracked watches reports its own.
	confirmInterval = time.Second

	// A watch is out of contact when the cluster has not confirmed it for this long.
	contactAgeMax = 5 * time.Second
)

// A contact knows how far behind the cluster one watch or mirror can be.
//
// A watch on a member that is cut off looks like one of keys that do not change. So the client asks the cluster for its
// revision with a linearizable read. Once the watch has reached that revision, it has every write that was acknowledged
// before the question.
type contact struct {
	key  string // a key that the watch's user may read
	wake func() // called when isInContact or isGoneBack changes; must not block

	mutex        sync.Mutex
	reached      uint64    // the revision up to which the consumer has handled the changes
	awaited      sample    // the oldest one that is ahead of reached, if any
	confirmedAt  time.Time // zero while the age is unknown
	isGoneBack   bool      // whether the cluster was found behind reached, for example after a rollback of its disks
	isSuspended  bool      // whether no member has room for the watch
	wasInContact bool
	flips        uint64 // how often wasInContact has changed
}

// A sample says that the writes before a time all have at most this revision.
type sample struct {
	revision uint64
	at       time.Time
}

// restart forgets the past, after the consumer has read all keys at this revision.
func (k *contact) restart(s sample) {
	k.update(func() { k.reached, k.awaited, k.confirmedAt, k.isGoneBack = s.revision, sample{}, s.at, false })
}

// advance records that the consumer has handled all changes up to revision.
func (k *contact) advance(revision uint64) {
	k.update(func() {
		k.reached = max(k.reached, revision)
		if !k.awaited.at.IsZero() && k.awaited.revision <= k.reached {
			k.confirm(k.awaited.at)
			k.awaited = sample{}
		}
	})
}

// note applies a sample. The watch may overtake the response, so only the position that it had before the question can
// show that the cluster has gone back.
func (k *contact) note(s sample, positionBefore uint64) {
	k.update(func() {
		switch {
		case s.revision < min(positionBefore, k.reached):
			k.isGoneBack, k.confirmedAt = true, time.Time{}
			k.wake()
		case s.revision <= k.reached:
			k.confirm(s.at)
		case k.awaited.at.IsZero():
			k.awaited = s
		}
	})
}

// suspend stops the confirmations, or resumes them, and reports whether that is a change. A copy without a watch may happen
// to be current, but would miss the next change.
func (k *contact) suspend(isSuspended bool) (isNews bool) {
	k.update(func() { isNews, k.isSuspended = isSuspended != k.isSuspended, isSuspended })
	return isNews
}

// confirm needs the mutex.
func (k *contact) confirm(at time.Time) {
	if !k.isGoneBack && !k.isSuspended && at.After(k.confirmedAt) {
		k.confirmedAt = at
	}
}

// update runs change under the mutex, and wakes the consumer if it has lost or regained the contact.
func (k *contact) update(change func()) {
	k.mutex.Lock()
	defer k.mutex.Unlock()

	change()
	if isInContact := ageOf(k.confirmedAt) < contactAgeMax; isInContact != k.wasInContact {
		k.wasInContact = isInContact
		k.flips++
		k.wake()
	}
}

// position returns the revision that the consumer has reached, and whether the cluster no longer has that history.
func (k *contact) position() (reached uint64, isGoneBack bool) {
	k.mutex.Lock()
	defer k.mutex.Unlock()

	return k.reached, k.isGoneBack
}

func (k *contact) age() time.Duration {
	k.mutex.Lock()
	defer k.mutex.Unlock()

	return ageOf(k.confirmedAt)
}

// isInContact reads the clock. It remembers its result, so that the consumer is woken when that is out of date.
func (k *contact) isInContact() (isInContact bool) {
	k.update(func() { isInContact = ageOf(k.confirmedAt) < contactAgeMax })
	return isInContact
}

// countFlips reads the clock, and returns how often the contact has been lost or regained.
func (k *contact) countFlips() uint64 {
	k.isInContact()

	k.mutex.Lock()
	defer k.mutex.Unlock()

	return k.flips
}

func ageOf(t time.Time) time.Duration {
	if t.IsZero() {
		return math.MaxInt64
	}

	// The monotonic clock stops while the machine is suspended, and the wall clock can be set back.
	return max(time.Since(t), time.Since(t.Round(0)))
}

// sampleRevision asks the cluster for its revision.
func (c *Client) sampleRevision(ctx context.Context, key string) (sample, error) {
	asked := time.Now()
	found, err := c.get(ctx, key, read{isCountOnly: true})
	return sample{found.GetHeader().GetRevision(), asked}, err
}
