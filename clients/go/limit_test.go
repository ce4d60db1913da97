package quorate

import (
	"context"
	"os"
	"regexp"
	"testing"

	"quorate.invalid/quorate/internal/pb"
)

func refusal(reason pb.Reason, name string, kind pb.ErrorDetail_Limit_Kind) *Error {
	return fromDetail(&pb.ErrorDetail{Reason: reason, Limit: &pb.ErrorDetail_Limit{Name: name, Kind: kind}}, "")
}

func TestTheLimitsHaveTheSameKindsAsInRust(t *testing.T) {
	t.Parallel()
	rowsOf := func(file, pattern string) [][]string {
		source := must(os.ReadFile("../../crates/types/src/" + file))
		return regexp.MustCompile(pattern).FindAllStringSubmatch(string(source), -1)
	}

	// Rust's list refers to the names that it shares with the limits on requests.
	sharedNames := map[string]string{}
	for _, row := range rowsOf("limit.rs", `(?m)^    (\w+) = "(.+)",$`) {
		sharedNames[row[1]] = row[2]
	}

	kinds := map[string]limitKind{"Load": limitLoad, "Member": limitMember, "Cluster": limitCluster, "Session": limitSession}
	inRust := map[string]limitKind{}
	for _, row := range rowsOf("capacity.rs", `(?m)^    \w+: (\w+) = (?:"(.+)"|Limit::(\w+)\.name\(\)),$`) {
		inRust[row[2]+sharedNames[row[3]]] = kinds[row[1]]
	}
	equal(t, kindsByName, inRust)
}

func TestTheKindComesFromTheMemberOrElseFromTheExactName(t *testing.T) {
	t.Parallel()
	const unspecified = pb.ErrorDetail_Limit_KIND_UNSPECIFIED

	for err, want := range map[*Error]limitKind{
		refusal(pb.Reason_OVERLOADED, "a new limit", pb.ErrorDetail_Limit_SESSION):    limitSession,
		refusal(pb.Reason_OVERLOADED, "a new limit", 99):                              limitLoad,
		refusal(pb.Reason_OVERLOADED, "the memory for stored responses", unspecified): limitSession,
		refusal(pb.Reason_OVERLOADED, "a new limit on watches", unspecified):          limitLoad,
		refusal(pb.Reason_OVERLOADED, "index_bytes_max", unspecified):                 limitLoad,
		refusal(pb.Reason_TOO_LARGE, "index_bytes_max", unspecified):                  limitCluster,
		refusal(pb.Reason_TOO_LARGE, "limits.key_bytes_max", unspecified):             noLimit,
	} {
		if got := limitKindOf(err); got != want {
			t.Errorf("%s, %q: got the kind %d, want %d", err.Reason, err.limit, got, want)
		}
	}
}

func TestACallLeavesAMemberThatHasNoRoom(t *testing.T) {
	ctx, client, _ := begin(t)
	full := client.members.all()[preferred(t, client)]

	must(client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.LeaseListResponse, error) {
		if m == full {
			return nil, refusal(pb.Reason_OVERLOADED, "a new limit", pb.ErrorDetail_Limit_MEMBER)
		}
		return pb.NewLeaseClient(m).List(ctx, &pb.LeaseListRequest{})
	}))
}
