package quorate

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestEveryLevelHasItsEvidence(t *testing.T) {
	ctx, client, key := begin(t)
	put := must(client.Put(ctx, key, "1"))

	wanted := map[Level]string{
		Linearizable: "read_index",
		Log:          "log",
		Lease:        "lease",
		LeaseOrIndex: "lease",
		LeaderLocal:  "local",
		Bounded:      "staleness_bound",
		Session:      "local",
		Eventual:     "local",
	}
	for level := range levels {
		option := WithLevel(level)
		if level == Bounded {
			option = WithMaxAge(time.Minute)
		}

		eventually(t, fmt.Sprint("a read at ", level, " uses ", wanted[level]), func() bool {
			got, listed := must(client.Get(ctx, key, option)), must(client.List(ctx, key, option))
			return got.Value == "1" && len(listed.KVs) == 1 && got.Revision >= put.Revision &&
				got.Evidence.Mechanism == wanted[level] && listed.Evidence.Mechanism == wanted[level]
		})
	}

	bounded := must(client.Get(ctx, key, WithMaxAge(time.Minute))).Evidence
	if bounded.Level != Bounded || !bounded.HasMaxAge || bounded.MaxAge > time.Minute || bounded.MemberID == 0 {
		t.Errorf("got %+v", bounded)
	}
}

func TestASessionReadAsksForTheClientsOwnWrites(t *testing.T) {
	ctx, client, key := begin(t)
	put := must(client.Put(ctx, key, "1"))

	r := must(client.prepareRead(ctx, []ReadOption{WithLevel(Session)}))
	equal(t, int64(r.consistency.MinRevision), put.Revision)
}

func TestPastRevisions(t *testing.T) {
	ctx, client, key := begin(t)
	first := must(client.Put(ctx, key, "1")).Revision
	must(client.Delete(ctx, key))

	equal(t, must(client.Get(ctx, key)).Found, false)
	past := must(client.Get(ctx, key, WithRevision(first)))
	equal(t, past.KeyValue, KeyValue{Key: key, Value: "1", CreateRevision: first, ModRevision: first, Version: 1})
	equal(t, past.Revision, first)
	hasReason(t, errorOf(client.Get(ctx, key, WithRevision(1<<40))), "future_revision")
}

func TestBadReadsAreRejected(t *testing.T) {
	ctx, client, key := begin(t)
	for _, options := range [][]ReadOption{
		{WithLevel("strong")},
		{WithLevel(Bounded)},
		{WithMaxAge(-time.Second)},
		{WithRevision(-1)},
		{WithRoute("closest")},
		{WithRoute(RouteMember(0))},
		{WithRoute(RouteFollower), WithLevel(LeaderLocal)},
		{WithLimit(0)},
		{WithRange("b", "a")},
		{WithMaxAge(time.Second), WithLevel(Eventual)},
		{WithMinRevision(1), WithLevel(Eventual)},
	} {
		hasReason(t, errorOf(client.Get(ctx, key, options...)), "invalid")
		hasReason(t, errorOf(client.List(ctx, key, options...)), "invalid")
		hasReason(t, errorOf(client.Count(ctx, key, options...)), "invalid")
		hasReason(t, errorOf(client.Mirror(ctx, key, options...)), "invalid")
		hasReason(t, errorOf(pull(t, client.Stream(ctx, key, options...))()), "invalid")
	}

	for _, option := range []ReadOption{WithLimit(1), WithRange("a", "b"), WithAfter("a"), WithDescending()} {
		hasReason(t, errorOf(client.Get(ctx, key, option)), "invalid")
		hasReason(t, errorOf(client.Mirror(ctx, key, option)), "invalid")
	}
	hasReason(t, errorOf(client.Count(ctx, key, WithLimit(1))), "invalid")
	hasReason(t, errorOf(client.Mirror(ctx, key, WithKeysOnly())), "invalid")
	hasReason(t, errorOf(client.Mirror(ctx, key, WithRevision(1))), "invalid")
	hasReason(t, errorOf(client.Get(ctx, "")), "invalid")
}

func TestAListingContinuesOnAnotherMemberAtTheSameRevision(t *testing.T) {
	ctx, direct, prefix := begin(t)
	prefix += "\xff"
	for i := range 20 {
		must(direct.Put(ctx, fmt.Sprintf("%s%02d", prefix, i), strings.Repeat("x", 100<<10)))
	}

	client, proxies := connectByProxies(t, shared.Endpoints...)
	first := preferred(t, client)
	proxies[first].HoldResponsesAfter(1 << 20)
	listing := inBackground(func() (*ListResponse, error) { return client.List(ctx, prefix) })

	eventually(t, "the listing has begun", func() bool { return client.revision.Load() > 0 })
	must(direct.Put(ctx, prefix+"later", ""))
	listed := must(listing())
	equal(t, listed.KVs, must(direct.List(ctx, prefix, WithRevision(listed.Revision))).KVs)
	equal(t, len(listed.KVs), 20)
}
