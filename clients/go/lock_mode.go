package quorate

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"quorate.invalid/quorate/internal/pb"
)

// permitsMax is the most holders whose entries a member lists in one response.
const permitsMax = 10_000

// nativeEntry matches what follows the lock's name in the key of an entry that Quorate's own clients have written.
// crates/types/src/lock_key.rs defines the keys of a queue.
var nativeEntry = regexp.MustCompile(`^/[0-9a-f]{16}(x|s|p[1-9][0-9]{0,8})$`)

// possibleEntry matches what follows the lock's name in the key of any client's entry, and in some other keys.
var possibleEntry = regexp.MustCompile(`^/-?[[:xdigit:]]+(x|s|p[0-9]+)?$`)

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

// A queued is a key in the range of a queue.
type queued struct {
	key     string
	token   int64
	lease   uint64
	mode    lockMode
	isEntry bool // false if only a member can tell
}

// decodeEntry returns false for the entries of etcd's clients, and for other data.
func decodeEntry(name, key string) (lockMode, bool) {
	rest := strings.TrimPrefix(key, name)
	if !nativeEntry.MatchString(rest) {
		return lockMode{}, false
	}

	switch mode := rest[len("/")+16:]; mode[0] {
	case 's':
		return lockMode{kind: pb.LockMode_SHARED}, true
	case 'p':
		permits, err := strconv.Atoi(mode[1:])
		return lockMode{pb.LockMode_PERMITS, permits}, err == nil
	}
	return lockMode{}, true
}

// mayBeEntry returns false for the keys that certainly are no entries of this lock, such as those of a nested one.
func mayBeEntry(name, key string) bool {
	return possibleEntry.MatchString(strings.TrimPrefix(key, name))
}

// A blocker says what must be deleted before an entry can hold the lock. It is zero if nothing must, and other entries
// may still block it afterwards.
type blocker struct {
	key       string // this entry
	deletions int    // or else at least this many entries ahead, whichever they are
}

// blocker finds what blocks an entry of this mode. ahead lists entries before it, nearest first. It may omit some, and
// the entry holds the lock only if none of all blocks it.
func (m lockMode) blocker(ahead []queued) blocker {
	for _, other := range ahead {
		if m.isExclusive() || other.mode.kind != m.kind {
			return blocker{key: other.key}
		}
	}
	if m.kind == pb.LockMode_SHARED {
		return blocker{}
	}

	// In the best case, the entries with the lowest numbers leave first, because each of them then raises the limit too.
	limits := make([]int, len(ahead))
	for index, other := range ahead {
		limits[index] = min(other.mode.permits, m.permits)
	}
	slices.Sort(limits)

	for deleted, lowest := range limits {
		if len(ahead)-deleted < lowest {
			return blocker{deletions: deleted}
		}
	}
	return blocker{deletions: len(ahead)}
}

// blockerBehind is like blocker, for an entry that follows this many others of the same mode, which is not exclusive.
func (m lockMode) blockerBehind(others int) blocker {
	if m.kind == pb.LockMode_SHARED {
		return blocker{}
	}
	return blocker{deletions: max(others+1-m.permits, 0)}
}
