package quorate

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"quorate.invalid/quorate/internal/pb"
)

// permitsMax is the most holders whose entries a member lists in one response.
const permitsMax = 10_000

// nativeEntry matches what follows the lock's name in the key of an entry that Quorate's own clients have written.
// crates/types/src/lock_key.rs defines the keys of a queue.
var nativeEntry = regexp.MustCompile(`^/[0-9a-f]{16}(x|s|p[1-9][0-9]{0,8})$`)

// A lockMode says with whom a holder shares its lock. The zero value is exclusive.
//
// Whether an entry holds the lock follows from the entries ahead of it. An exclusive entry must be the first, a shared one
// must follow only shared ones, and a permit must follow only permits, and fewer than the lowest number among them and itself.
type lockMode struct {
	kind    pb.LockMode_Kind
	permits int
}

// WithShared takes the lock together with any other shared holders, like the read side of a [sync.RWMutex]. Callers are
// still served in order, so a shared caller waits behind an exclusive one.
//
// A holder with a lower token can outlast one with a higher token, so another system cannot fence shared holders by
// comparing tokens. [WithGuard] works as usual.
func WithShared() LockOption {
	return func(o *lockOptions) { o.modes = append(o.modes, lockMode{kind: pb.LockMode_SHARED}) }
}

// WithPermits makes the lock a semaphore with at most this many holders, from 1 to 10,000. If callers give different numbers,
// each is bound by the lowest among its own and those of the holders and waiters ahead of it. What [WithShared] says about
// tokens applies too.
func WithPermits(permits int) LockOption {
	return func(o *lockOptions) { o.modes = append(o.modes, lockMode{pb.LockMode_PERMITS, permits}) }
}

// mode returns the one mode that the options have chosen.
func (o lockOptions) mode() (mode lockMode, _ error) {
	for index, chosen := range o.modes {
		if index > 0 && chosen.kind != mode.kind {
			return lockMode{}, errInvalid("a lock cannot be both shared and a semaphore")
		}
		mode = chosen
	}

	if mode.kind == pb.LockMode_PERMITS && (mode.permits < 1 || mode.permits > permitsMax) {
		return lockMode{}, errInvalid(fmt.Sprintf("a semaphore has %d permits, but must have from 1 to %d", mode.permits, permitsMax))
	}
	return mode, nil
}

func (m lockMode) isExclusive() bool {
	return m.kind == pb.LockMode_EXCLUSIVE
}

func (m lockMode) encode() *pb.LockMode {
	return &pb.LockMode{Kind: m.kind, Permits: uint32(m.permits)}
}

// decodeMode caps the number of permits, because a higher one than this client's own never applies.
func decodeMode(mode *pb.LockMode) lockMode {
	return lockMode{mode.GetKind(), int(min(mode.GetPermits(), permitsMax))}
}

func (m lockMode) entryKey(name string, lease uint64) string {
	switch m.kind {
	case pb.LockMode_SHARED:
		return fmt.Sprintf("%s/%016xs", name, lease)
	case pb.LockMode_PERMITS:
		return fmt.Sprintf("%s/%016xp%d", name, lease, m.permits)
	}
	return fmt.Sprintf("%s/%016xx", name, lease)
}

// A queued is another caller's entry in a queue.
type queued struct {
	key  string
	mode lockMode
}

// decodeEntry returns false for the entries of etcd's clients, and for other data.
func decodeEntry(name, key string) (queued, bool) {
	rest := strings.TrimPrefix(key, name)
	if !nativeEntry.MatchString(rest) {
		return queued{}, false
	}

	switch mode := rest[len("/")+16:]; mode[0] {
	case 's':
		return queued{key, lockMode{kind: pb.LockMode_SHARED}}, true
	case 'p':
		permits, err := strconv.Atoi(mode[1:])
		return queued{key, lockMode{pb.LockMode_PERMITS, permits}}, err == nil
	}
	return queued{key, lockMode{}}, true
}

// blockers returns keys of which at least one must be deleted before an entry of this mode holds the lock. ahead lists
// entries before it, nearest first. It may omit some, and the entry holds the lock only if none of all blocks it.
func (m lockMode) blockers(ahead []queued) (keys []string) {
	for _, other := range ahead {
		if m.isExclusive() || other.mode.kind != m.kind {
			return []string{other.key}
		}
	}
	if m.kind == pb.LockMode_SHARED {
		return nil
	}

	// Any n entries block the waiter if it or one of them allows only n holders. With the nearest such entries as blockers,
	// a release wakes only as many waiters as there are permits, unless the released entry had a lower number than theirs.
	lowest := m.permits
	for index, farthest := range ahead {
		lowest = min(lowest, max(farthest.mode.permits, 1))
		if index+1 < lowest {
			continue
		}

		for _, other := range ahead[:lowest-1] {
			keys = append(keys, other.key)
		}
		return append(keys, farthest.key)
	}
	return nil
}
