package quorate

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"
)

// occupy starts a subscription, and waits until a member serves it.
func occupy(t *testing.T, client *Client, key string) *subscription {
	t.Helper()
	s := client.watches.subscribe(oneKey(key), 1, progressInterval, make(chan struct{}, 1))
	eventually(t, "a member serves the watch", s.hasStarted)
	return s
}

func TestARefusedWatchTriesTheOtherMembersAlone(t *testing.T) {
	t.Parallel()
	cluster, ctx := startCluster(t, "QUORATE_WATCHES_MAX=1", "QUORATE_ELECTION_TIMEOUT_MAX=3s"), within(t, testTime)
	client := connect(t, cluster.Endpoints...)

	// Each member has room for one, so a watch that moved would find no place.
	watches := []*subscription{occupy(t, client, "key"), occupy(t, client, "key"), occupy(t, client, "key")}

	put := must(client.Put(ctx, "key", ""))
	for _, s := range watches {
		equal(t, int64(must(s.receive(ctx)).revision), put.Revision)
	}
}

func TestLongWithoutRoomAWatchFailsButAMirrorAndARegistrationKeepTrying(t *testing.T) {
	t.Parallel()
	cluster, ctx := startCluster(t, "QUORATE_WATCHES_MAX=1", "QUORATE_ELECTION_TIMEOUT_MAX=3s"), within(t, testTime)
	filler := connect(t, cluster.Endpoints[1:]...)
	fillers := []*subscription{occupy(t, filler, "filler"), occupy(t, filler, "filler")}

	lines := make(logLines, 100)
	proxies := startProxies(t, cluster.Endpoints[0])
	endpoints := append([]string{proxies[0].Endpoint}, cluster.Endpoints[1:]...)
	client := connectWith(t, Config{Endpoints: endpoints, Logger: slog.New(slog.NewTextHandler(lines, nil))})

	resumed := occupy(t, client, "key")
	proxies[0].Close()
	mirror := must(client.Mirror(ctx, "flags/"))
	must(client.Register(ctx, "worker", "here", 4*time.Second))
	equal(t, limitKindOf(errorOf(resumed.receive(ctx))), limitMember)

	var logged string
	eventually(t, "the mirror and the registration have logged", func() bool {
		for len(lines) > 0 {
			logged += <-lines
		}
		return strings.Contains(logged, "cannot follow a prefix") && strings.Contains(logged, "cannot watch a key")
	})
	eventually(t, "the mirror loses contact", func() bool { return !mirror.IsInContact() })

	must(filler.Delete(ctx, "worker"))
	waitForKey(t, filler, "worker", "here")

	must(filler.Put(ctx, "flags/dark", "on"))
	for _, s := range fillers {
		s.close()
	}
	eventually(t, "the mirror is back", func() bool { return mirror.IsInContact() && mirror.Snapshot().Len() == 1 })
}

func TestAHolderReadsItsKeyWhileItsWatchIsNotLive(t *testing.T) {
	ctx, client, name := begin(t)
	lock := must(client.Lock(ctx, name, WithLockTTL(4*time.Second)))
	key := lock.Guard().Key
	eventually(t, "the key is watched", func() bool { return isWatched(client, key) })

	// The watch leaves its stream and stays away, although no member has refused it.
	main := client.watches.main
	main.forEach(func(s *subscription) {
		s.isPaused = true
		main.detach(s)
	})

	must(client.Delete(ctx, key))
	<-lock.Context().Done()
	equal(t, text(context.Cause(lock.Context())), text(errLost("its key was deleted or overwritten")))
}

func TestOnlyAWatchThatIsNotLiveIsReportedAsDeaf(t *testing.T) {
	const second = int64(time.Second)
	for _, test := range []struct {
		isConfirmed bool
		silence     int64
		reportedAt  []int64
	}{
		{true, 1, nil},
		{true, 3, []int64{4, 8}},
		{false, 0, []int64{4, 8}},
	} {
		s := &subscription{carrier: &carrier{}, isConfirmed: test.isConfirmed, deafTimeMax: 5 * time.Second}

		var reportedAt []int64
		for now := range int64(10) {
			s.carrier.heardAt, s.isDeaf = (now-test.silence)*second, false
			if s.checkLiveness(now * second); s.isDeaf {
				reportedAt = append(reportedAt, now)
			}
		}
		equal(t, reportedAt, test.reportedAt)
	}
}
