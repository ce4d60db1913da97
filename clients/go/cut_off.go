package quorate

import (
	"context"
	"slices"
	"sync"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// A member that has lost its leader still serves weak reads, from data that no longer changes. A read's evidence only
// raises that suspicion. The client then asks all members in the background, and ranks a member last if it names no leader
// while another member names one. An election or a lost quorum therefore moves no read. Reads repeat the check until the
// member has a leader again, so none of them has to try that member, and an idle client sends nothing.

const (
	// A member is suspect if its data, or its last contact with the leader, is suspectAge old.
	suspectAge = 2 * time.Second

	// contactCheckInterval is the least time between two checks, and the timeout of each.
	contactCheckInterval = 2 * time.Second

	// leaderlessAgeMin is the least age of a connection that is replaced because its member has no leader. Without a
	// quorum, no new one does better.
	leaderlessAgeMin = 5 * time.Second
)

// reviewEvidence starts a check in the background if one is due after a read.
func (c *Client) reviewEvidence(p plan, e *pb.Evidence) {
	if e == nil || !p.avoidsCutOff() {
		return
	}

	age := milliseconds(max(e.GetLeaderContactAgeMs(), e.GetStalenessBoundMs()))
	isSuspect := e.LeaderContactAgeMs == nil || age >= suspectAge
	if !isSuspect && !slices.ContainsFunc(c.members.all(), func(m *member) bool { return m.isCutOff.Load() }) {
		return
	}

	last := c.contactCheckedAt.Load()
	if !isRecent(last, contactCheckInterval) && c.contactCheckedAt.CompareAndSwap(last, uptime()) {
		c.spawn(c.checkContacts)
	}
}

// avoidsCutOff reports whether the plan is for a call that any member answers by itself, wherever it is sent.
func (p plan) avoidsCutOff() bool {
	return p.lane == localLane && p.route.member == 0 && p.route.role != pb.Route_LEADER
}

func (c *Client) checkContacts() {
	lists := c.collectLists()
	hasChoice := false
	for _, list := range lists {
		hasChoice = hasChoice || namesLeader(list)
	}

	members := c.members.all()
	for _, m := range members {
		isLeaderless := lists[m] != nil && !namesLeader(lists[m])
		isCutOff := isLeaderless && hasChoice
		if wasCutOff := m.isCutOff.Swap(isCutOff); isCutOff && !wasCutOff {
			c.config.Logger.Warn("quorate: a member has lost its leader, so reads prefer the others", "endpoint", m.endpoint)
		}

		if isLeaderless && len(members) == 1 {
			m.redialBalancer(lists[m])
		}
	}
}

// collectLists returns the list of members that each endpoint reports in time.
func (c *Client) collectLists() map[*member]*pb.MembersResponse {
	ctx, cancel := context.WithTimeout(c.closed, contactCheckInterval)
	defer cancel()
	ctx, _, err := c.withMetadata(ctx, localLane)
	if err != nil {
		return nil
	}

	var mutex sync.Mutex
	lists := map[*member]*pb.MembersResponse{}
	c.members.forEach(func(m *member) {
		if list, err := pb.NewClusterClient(m).Members(ctx, &pb.MembersRequest{}); err == nil {
			mutex.Lock()
			defer mutex.Unlock()
			lists[m] = list
		}
	})
	return lists
}

func namesLeader(list *pb.MembersResponse) bool {
	return slices.ContainsFunc(list.GetMembers(), (*pb.Member).GetIsLeader)
}

// redialBalancer replaces the connection unless its endpoint is a member's own, because a new one may lead to a better member.
func (m *member) redialBalancer(list *pb.MembersResponse) {
	isDirect := slices.ContainsFunc(list.GetMembers(), func(listed *pb.Member) bool { return listed.GetClientAddr() == m.endpoint })
	if s := m.socket.Load(); s != nil && !isDirect && !isRecent(s.openedAt, leaderlessAgeMin) {
		s.closeFor(&Error{Reason: ReasonNoLeader, Message: m.endpoint + " has lost its leader", remedy: retry})
	}
}
