package quorate

import (
	"strconv"
	"testing"
	"time"
)

func serverOf(t *testing.T, client *Client, route Route) uint64 {
	return must(client.Get(within(t, patience), "flag", WithLevel(Eventual), WithRoute(route))).Evidence.MemberID
}

// keepChecking repeats check for as long as two of the client's own checks of the members take.
func keepChecking(check func()) {
	for began := time.Now(); time.Since(began) < 2*contactCheckInterval; time.Sleep(100 * time.Millisecond) {
		check()
	}
}

// avoided returns the endpoints that weak reads avoid. A single read proves less, because a slow one is hedged.
func avoided(client *Client) (endpoints []string) {
	for _, m := range client.members.all() {
		if m.isCutOff.Load() {
			endpoints = append(endpoints, m.endpoint)
		}
	}
	return endpoints
}

func TestLongWeakReadsLeaveAMemberWithoutALeaderAndReturn(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t)
	client := connect(t, cluster.Endpoints...)
	first := serverOf(t, client, RouteAny)

	run(t, cluster, "cluster", "isolate", strconv.FormatUint(first, 10))
	eventually(t, "the reads move", func() bool { return serverOf(t, client, RouteAny) != first && avoided(client) != nil })
	keepChecking(func() {
		equal(t, serverOf(t, client, RouteAny) != first, true)
		equal(t, serverOf(t, client, RouteMember(first)), first)
	})

	run(t, cluster, "cluster", "heal")
	eventually(t, "the reads may use the member again", func() bool {
		serverOf(t, client, RouteAny)
		return avoided(client) == nil
	})
}

func TestLongWeakReadsAvoidNoMemberWithoutAQuorum(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t)
	client := connect(t, cluster.Endpoints...)

	// The members notice the loss at different times, so the reads begin only once all have.
	run(t, cluster, "cluster", "isolate", "1")
	run(t, cluster, "cluster", "isolate", "2")
	eventually(t, "no member has a leader", func() bool {
		lists := client.collectLists()
		for _, list := range lists {
			if namesLeader(list) {
				return false
			}
		}
		return len(lists) == 3
	})

	keepChecking(func() {
		serverOf(t, client, RouteAny)
		equal(t, avoided(client), nil)
	})
	equal(t, client.contactCheckedAt.Load() != 0, true)
}

func TestLongWeakReadsReconnectToABalancer(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t)
	client, proxies := connectByProxies(t, cluster.Endpoints[0])
	equal(t, serverOf(t, client, RouteAny), 1)

	proxies[0].Redirect(cluster.Endpoints[1])
	run(t, cluster, "cluster", "isolate", "1")
	eventually(t, "the reads move", func() bool { return serverOf(t, client, RouteAny) == 2 })
}
