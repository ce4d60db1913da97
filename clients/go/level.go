package quorate

import (
	"fmt"
	"strings"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// A Level is the consistency of a read. The manual compares the levels in docs/consistency.md.
type Level string

const (
	// Linearizable sees every write that was acknowledged before the read began. It is the default.
	Linearizable Level = "linearizable"

	// Log is linearizable, by committing an entry to the log. It costs as much as a write.
	Log Level = "log"

	// Lease is linearizable without asking a quorum, as long as the members' clocks run at about the same rate.
	Lease Level = "lease"

	// LeaseOrIndex is like Lease, but asks a quorum if the leader's lease has expired.
	LeaseOrIndex Level = "lease-or-index"

	// LeaderLocal reads from a member that believes it is the leader. It may be stale after a partition.
	LeaderLocal Level = "leader-local"

	// Bounded sees every write up to a certain age. Choose it with [WithMaxAge].
	Bounded Level = "bounded"

	// Session sees every write that this client has made or seen, or those up to [WithMinRevision].
	Session Level = "session"

	// Eventual reads a member's data, however old. It works without a quorum.
	Eventual Level = "eventual"
)

var levels = map[Level]pb.Level{
	Linearizable: pb.Level_LINEARIZABLE,
	Log:          pb.Level_LOG,
	Lease:        pb.Level_LEASE,
	LeaseOrIndex: pb.Level_LEASE_OR_INDEX,
	LeaderLocal:  pb.Level_LEADER_LOCAL,
	Bounded:      pb.Level_BOUNDED,
	Session:      pb.Level_SESSION,
	Eventual:     pb.Level_EVENTUAL,
}

// ParseLevel returns the level with a name that the commands accept, for example from a flag or a configuration file.
// Besides the values of the constants, that includes "leader-lease" for [Lease].
func ParseLevel(name string) (Level, error) {
	level := Level(name)
	if name == "leader-lease" {
		level = Lease
	}
	if _, ok := levels[level]; ok {
		return level, nil
	}

	advice := "use linearizable, log, lease, lease-or-index, leader-local, bounded, session or eventual"
	if _, err := ParseRoute(name); err == nil {
		advice = "it is a route, which you can combine with a level such as linearizable"
	}
	return "", errInvalid(fmt.Sprintf("%q is not a consistency level: %s", name, advice))
}

// isLocal reports whether a member serves the level without the leader.
func (l Level) isLocal() bool {
	return l == Bounded || l == Session || l == Eventual
}

// prefersLeader reports whether the leader serves the level by itself, so that any other member only adds a hop.
func (l Level) prefersLeader() bool {
	return l == Lease || l == LeaseOrIndex || l == LeaderLocal
}

// mechanisms has the names that the commands print, and that `quorate check` reads.
var mechanisms = map[pb.Mechanism]string{
	pb.Mechanism_READ_INDEX:      "read_index",
	pb.Mechanism_LOG_ENTRY:       "log",
	pb.Mechanism_LEADER_LEASE:    "lease",
	pb.Mechanism_STALENESS_BOUND: "staleness_bound",
	pb.Mechanism_LOCAL:           "local",
}

// Evidence says which guarantee a read got, and how the member established it.
type Evidence struct {
	// Level is the level that was served. It differs from the requested one only for [LeaseOrIndex].
	Level Level

	// Mechanism is "read_index", "log", "lease", "staleness_bound" or "local".
	Mechanism string

	// MemberID and Role identify the member that served the read. Role is "leader" or "follower", for example.
	MemberID uint64
	Role     string

	// The response includes every write that was acknowledged at least MaxAge before it. MaxAge is meaningless
	// unless HasMaxAge is true.
	MaxAge    time.Duration
	HasMaxAge bool

	// Waited is the time that the member spent waiting for a quorum, or to catch up.
	Waited time.Duration
}

// String returns a summary such as "linearizable via read_index, by leader 2".
func (e Evidence) String() string {
	summary := fmt.Sprintf("%s via %s, by %s %d", e.Level, e.Mechanism, e.Role, e.MemberID)
	if e.HasMaxAge && e.MaxAge > 0 {
		summary += fmt.Sprintf(", at most %v old", e.MaxAge)
	}
	return summary
}

func evidenceOf(e *pb.Evidence) Evidence {
	waited := e.GetWaited().GetQuorumUs() + e.GetWaited().GetApplyUs()
	return Evidence{
		Level:     Level(nameOf(e.GetLevelServed())),
		Mechanism: mechanisms[e.GetMechanism()],
		MemberID:  e.GetServedById(),
		Role:      roleOf(e.GetServedByRole()),
		MaxAge:    milliseconds(e.GetStalenessBoundMs()),
		HasMaxAge: e != nil && e.StalenessBoundMs != nil,
		Waited:    time.Duration(waited) * time.Microsecond,
	}
}

func roleOf(role pb.MemberRole) string {
	return strings.TrimPrefix(nameOf(role), "role-")
}

// nameOf spells a level or a role as the commands do: LEADER_LOCAL becomes leader-local.
func nameOf(constant fmt.Stringer) string {
	return strings.ReplaceAll(strings.ToLower(constant.String()), "_", "-")
}
