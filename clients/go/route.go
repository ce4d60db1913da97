package quorate

import (
	"fmt"
	"math"
	"strconv"

	"quorate.invalid/quorate/internal/pb"
)

// A Route selects the members that may serve a read. It does not change the guarantee of the read's [Level], so a
// linearizable read from a follower is never stale.
//
// The client chooses only among its endpoints, so routes need an endpoint or a DNS record for each member. A read waits
// for a matching member that is down, and for a leader during an election. Otherwise it fails with [ReasonWrongRoute]
// if no endpoint matches.
type Route string

const (
	// RouteAny is the default. It prefers the leader if the level needs it, and otherwise the first endpoint. Such
	// reads avoid a member that has lost its leader, unless all have.
	RouteAny Route = "any"

	// RouteNearest prefers the member with the shortest round trip. Reads at the levels [Lease], [LeaseOrIndex] and
	// [LeaderLocal] still go to the leader.
	RouteNearest Route = "nearest"

	// RouteLeader allows only the Raft leader.
	RouteLeader Route = "leader"

	// RouteFollower allows any member except the Raft leader. Each client prefers one of them at random.
	RouteFollower Route = "follower"
)

// RouteMember allows only the member with this id. [Client.Status] lists the ids.
func RouteMember(id uint64) Route {
	return Route(strconv.FormatUint(id, 10))
}

// ParseRoute returns the route with a name that the commands accept: any, nearest, leader, follower or a member's id.
func ParseRoute(name string) (Route, error) {
	if _, err := Route(name).decode(); err != nil {
		return "", err
	}
	return Route(name), nil
}

// A route is a checked [Route]. The zero value allows any member.
type route struct {
	role      pb.Route_Role
	member    uint64
	isNearest bool
}

func (r Route) decode() (route, error) {
	switch r {
	case RouteAny:
		return route{}, nil
	case RouteNearest:
		return route{isNearest: true}, nil
	case RouteLeader:
		return route{role: pb.Route_LEADER}, nil
	case RouteFollower:
		return route{role: pb.Route_FOLLOWER}, nil
	}

	id, err := strconv.ParseUint(string(r), 10, 64)
	if err != nil || id == 0 {
		return route{}, errInvalid(fmt.Sprintf("%q is not a route: use any, nearest, leader, follower or a member's id", r))
	}
	return route{member: id}, nil
}

// encode returns what the member checks, because the client's knowledge of roles and ids can be out of date.
func (r route) encode() *pb.Route {
	switch {
	case r.member != 0:
		return &pb.Route{To: &pb.Route_MemberId{MemberId: r.member}}
	case r.role != pb.Route_ANY:
		return &pb.Route{To: &pb.Route_Role_{Role: r.role}}
	}
	return nil
}

// rank orders the members for an attempt of this plan, lowest first. The members that a route prefers have negative
// ranks, and those that it seems to exclude come last.
func (p plan) rank(m *member) int64 {
	const excluded, cutOff = math.MaxInt64 - 1, math.MaxInt64 - 2
	isHealthy := func() bool { return !isRecent(m.failedAt.Load(), failureMemory) }

	switch r := p.route; {
	case p.avoidsCutOff() && m.isCutOff.Load():
		return cutOff

	case r == route{} || m.isForeign.Load():
		return m.rank(p.lane != localLane)

	case r.role == pb.Route_LEADER:
		return m.rank(true)

	case r.role == pb.Route_FOLLOWER && m.leadsSince.Load() != 0:
		return excluded
	case r.role == pb.Route_FOLLOWER && isHealthy():
		return -1 - m.lot

	case r.member != 0 && m.id.Load() == r.member:
		return -1
	case r.member != 0 && m.id.Load() != 0:
		return excluded

	case r.isNearest && isHealthy():
		if roundTrip := m.roundTrip.Load(); roundTrip != 0 {
			return math.MinInt64 + roundTrip
		}
	}
	return m.rank(false)
}
