package quorate

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"
)

func TestLevelsAndRoutesHaveTheCommandsNames(t *testing.T) {
	ctx, client, key := begin(t)
	must(client.Put(ctx, key, "1"))
	commandAccepts := func(arguments ...string) bool {
		command := shared.Command(append([]string{"get", key}, arguments...)...)
		_ = command.Run()
		return command.ProcessState.ExitCode() != 2
	}

	for _, name := range []string{"leader-lease", "lease-or-index", "Lease", "follower"} {
		equal(t, errorOf(ParseLevel(name)) == nil, commandAccepts("--consistency", name))
	}
	for _, name := range []string{"nearest", "1", "0", "Leader"} {
		equal(t, errorOf(ParseRoute(name)) == nil, commandAccepts("--route="+name))
	}

	for level := range levels {
		equal(t, must(ParseLevel(string(level))), level)
	}
	equal(t, must(client.Get(ctx, key, WithLevel("leader-lease"))).Evidence.Level, Lease)
}

func TestEveryRouteWorksAtEveryLevel(t *testing.T) {
	ctx, client, key := begin(t)
	must(client.Put(ctx, key, "1"))

	routes := map[Route]func(Evidence) bool{
		RouteAny:      func(Evidence) bool { return true },
		RouteNearest:  func(Evidence) bool { return true },
		RouteLeader:   func(e Evidence) bool { return e.Role == "leader" },
		RouteFollower: func(e Evidence) bool { return e.Role != "leader" },
	}
	for _, m := range must(client.Status(ctx)) {
		routes[RouteMember(m.ID)] = func(e Evidence) bool { return e.MemberID == m.ID }
	}

	var reads sync.WaitGroup
	defer reads.Wait()
	for route, matches := range routes {
		check := func(e Evidence) {
			if !matches(e) {
				t.Errorf("with the route %s: %s", route, e)
			}
		}
		reads.Go(func() { check(must(client.List(ctx, key, WithRoute(route))).Evidence) })
		reads.Go(func() { check(must(client.Count(ctx, key, WithRoute(route))).Evidence) })

		for level := range levels {
			option := WithLevel(level)
			if level == Bounded {
				option = WithMaxAge(time.Minute)
			}
			if level != LeaderLocal || route == RouteAny || route == RouteNearest || route == RouteLeader {
				reads.Go(func() { check(must(client.Get(ctx, key, WithRoute(route), option)).Evidence) })
			}
		}
	}
}

func TestARouteThatNoEndpointMatchesFailsAtOnce(t *testing.T) {
	ctx, client, key := begin(t)
	hasReason(t, errorOf(client.Get(ctx, key, WithRoute(RouteMember(99)))), ReasonWrongRoute)

	eventually(t, "a client of only the leader finds no follower", func() bool {
		onlyLeader := connect(t, shared.Endpoints[preferred(t, client)])
		return failedWith(errorOf(onlyLeader.Get(ctx, key, WithRoute(RouteFollower))), ReasonWrongRoute)
	})
}

func TestARouteWaitsForItsMemberButLeavesOneOfSeveral(t *testing.T) {
	ctx, _, key := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints...)
	preferred(t, client)

	id := must(client.Get(ctx, key, WithRoute(RouteFollower))).Evidence.MemberID
	index := slices.IndexFunc(client.members.all(), func(m *member) bool { return m.id.Load() == id })
	proxies[index].Silence()
	for _, route := range []Route{RouteFollower, RouteNearest} {
		equal(t, must(client.Get(ctx, key, WithRoute(route))).Evidence.MemberID != id, true)
	}

	waiting := inBackground(func() (*GetResponse, error) { return client.Get(ctx, key, WithRoute(RouteMember(id))) })
	is(t, errorOf(client.Get(within(t, time.Second), key, WithRoute(RouteMember(id)))), context.DeadlineExceeded)

	for _, m := range must(client.Status(ctx)) {
		if m.ID == id && m.Err == nil {
			t.Errorf("a silent member has the status %+v", m)
		}
	}
	proxies[index].Heal()
	equal(t, must(waiting()).Evidence.MemberID, id)
}

func TestNearestPrefersTheShortestRoundTrip(t *testing.T) {
	ctx, _, key := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints...)
	proxies[0].Throttle(500)
	proxies[1].Throttle(500)

	eventually(t, "the last endpoint serves", func() bool {
		served := must(client.Get(ctx, key, WithRoute(RouteNearest), WithLevel(Eventual))).Evidence.MemberID
		last := client.members.all()[2]
		return served == last.id.Load() && plan{route: route{isNearest: true}}.rank(last) < 0
	})
}

func TestStatusListsEveryMember(t *testing.T) {
	ctx, client, _ := begin(t)
	eventually(t, "all members report, and agree on the leader", func() bool {
		var summary string
		statuses := must(client.Status(ctx))
		for _, m := range statuses {
			isSound := m.Err == nil && m.IsReady && m.IsVoter && m.Revision > 0 && m.Version != "" && len(m.WriteRefusals) == 0
			agrees := (m.Role == "leader") == (m.ID == statuses[0].LeaderID)
			summary += fmt.Sprint(isSound && agrees && slices.Contains(shared.Endpoints, m.Endpoint), " ")
		}
		return summary == "true true true "
	})

	for _, m := range must(connect(t, shared.Endpoints[0]).Status(ctx)) {
		if m.Endpoint != shared.Endpoints[0] {
			hasReason(t, m.Err, ReasonConnection)
		}
	}
}
