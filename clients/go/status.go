package quorate

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// statusTimeMax is how long Status waits for a silent member, so that it can still report on the others.
const statusTimeMax = 2 * time.Second

// A MemberStatus describes one member of the cluster.
type MemberStatus struct {
	ID       uint64
	Endpoint string // the address that the member advertises to clients
	IsVoter  bool

	// Err says why the member's own report is missing. The fields below are then zero.
	Err error

	Role     string // "leader", "follower", "candidate", "learner" or "stopped"
	IsReady  bool   // whether it has recovered its state, and is in contact with a quorum
	LeaderID uint64 // 0 if it knows no leader; a leader that is cut off reports 0 too, but keeps its Role
	Revision int64  // the revision that it has applied
	Version  string // its release, such as "0.3.0"

	// WriteRefusals has the lasting reasons, such as a full disk, for which it rejects some writes. They are for people.
	WriteRefusals []string
}

// Status returns the cluster's members, each with its own report. It needs no quorum, and fails only if no member
// responds. A member that is down, silent for two seconds, or not among the client's endpoints has [MemberStatus.Err].
func (c *Client) Status(ctx context.Context) ([]MemberStatus, error) {
	listed, err := c.call(ctx, plan{lane: localLane}, func(ctx context.Context, m *member) (*pb.MembersResponse, error) {
		return pb.NewClusterClient(m).Members(ctx, &pb.MembersRequest{})
	})
	if err != nil {
		return nil, err
	}

	reports, failures, err := c.collectReports(ctx)
	if err != nil {
		return nil, err
	}

	var statuses []MemberStatus
	for _, m := range listed.GetMembers() {
		status := MemberStatus{ID: m.GetId(), Endpoint: m.GetClientAddr(), IsVoter: m.GetVoter()}
		if report := reports[status.ID]; report != nil {
			status.setReport(report)
		} else {
			status.Err = errNoReport(status, failures)
		}
		statuses = append(statuses, status)
	}
	return statuses, nil
}

// collectReports asks each endpoint once. It returns the reports by member id, and the failures by connection.
func (c *Client) collectReports(ctx context.Context) (map[uint64]*pb.StatusResponse, map[*member]*Error, error) {
	ctx, _, err := c.withMetadata(ctx, localLane)
	if err != nil {
		return nil, nil, err
	}

	// Leave some of the caller's time, so that a silent member does not fail the whole call.
	wait := statusTimeMax
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)*3/4)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()

	var mutex sync.Mutex
	reports, failures := map[uint64]*pb.StatusResponse{}, map[*member]*Error{}
	c.members.forEach(func(m *member) {
		report, err := pb.NewClusterClient(m).Status(ctx, &pb.StatusRequest{})

		mutex.Lock()
		defer mutex.Unlock()
		if err != nil {
			failures[m] = fromStatus(err, m.endpoint, false)
			return
		}
		m.id.Store(report.GetId())
		reports[report.GetId()] = report
	})

	switch {
	case c.closed.Err() != nil:
		return nil, nil, errClosed()
	case ctx.Err() == context.Canceled:
		return nil, nil, interrupted(ctx, nil)
	}
	return reports, failures, nil
}

func (s *MemberStatus) setReport(report *pb.StatusResponse) {
	s.Role = roleOf(report.GetRole())
	s.IsReady = report.GetReady()
	s.LeaderID = report.GetLeaderId()
	s.Revision = int64(report.GetHeader().GetRevision())
	s.Version = report.GetVersion()

	s.WriteRefusals = report.GetWriteRefusals()
	if lowSpace := report.GetLowSpace(); lowSpace != "" {
		s.WriteRefusals = slices.Insert(s.WriteRefusals, 0, lowSpace)
	}
}

// errNoReport returns the failure of the member's endpoint, if the client knows which one that is.
func errNoReport(status MemberStatus, failures map[*member]*Error) error {
	for m, failure := range failures {
		if m.id.Load() == status.ID || m.endpoint == status.Endpoint {
			return withOutcome(failure, false)
		}
	}
	return &Error{Reason: ReasonConnection, Message: fmt.Sprintf("member %d has not responded at any endpoint", status.ID)}
}
