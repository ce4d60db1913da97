package quorate

import (
	"strconv"
	"testing"
	"time"
)

func serverOf(t *testing.T, client *Client, route Route) uint64 {
	return must(client.Get(within(t, patience), "flag", WithLevel(Eventual), WithRoute(route))).Evidence.MemberID
}

// staysAt checks the member that serves the reads, for longer than two checks of the members take.
func staysAt(t *testing.T, client *Client, id uint64) {
	t.Helper()
	for began := time.Now(); time.Since(began) < 5*contactCheckInterval/2; time.Sleep(50 * time.Millisecond) {
		equal(t, serverOf(t, client, RouteAny), id)
	}
}

func TestLongWeakReadsLeaveAMemberWithoutALeaderAndReturn(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t)
	client := connect(t, cluster.Endpoints...)
	first := serverOf(t, client, RouteAny)

	run(t, cluster, "cluster", "isolate", strconv.FormatUint(first, 10))
	eventually(t, "the reads move", func() bool { return serverOf(t, client, RouteAny) != first })
	for range 50 {
		equal(t, serverOf(t, client, RouteAny) != first, true)
		equal(t, serverOf(t, client, RouteMember(first)), first)
		time.Sleep(100 * time.Millisecond)
	}

	run(t, cluster, "cluster", "heal")
	isCutOff := func() bool { return client.members.all()[first-1].isCutOff.Load() }
	eventually(t, "the member counts as healthy", func() bool { return serverOf(t, client, RouteAny) != 0 && !isCutOff() })
}

func TestLongWeakReadsStayWhereTheyAreWithoutAQuorum(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t)
	client := connect(t, cluster.Endpoints...)
	first := serverOf(t, client, RouteAny)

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
	staysAt(t, client, first)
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
