package quorate

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestTheKeysOfALeaseEndWithIt(t *testing.T) {
	ctx, client, p := begin(t)
	granting, cancel := context.WithCancel(ctx)
	kept := must(client.Lease(granting, time.Minute))
	cancel()

	must(client.Put(ctx, p+"a", "", WithLease(kept.ID())))
	must(client.Txn(ctx, Txn{Then: []Op{OpPut(p+"b", "")}}, WithLease(kept.ID())))
	joined, stop := kept.Join(ctx)
	defer stop()
	is(t, joined.Err(), nil)

	for range 2 {
		is(t, kept.Revoke(ctx), nil)
	}
	is(t, context.Cause(joined), context.Canceled)
	equal(t, must(client.Count(ctx, p)).Count, 0)
	is(t, errorOf(client.Put(ctx, p, "", WithLease(kept.ID()))), ErrLeaseLost)
}

func TestALeaseReportsEachKindOfLoss(t *testing.T) {
	ctx, direct, key := begin(t)

	paused := must(direct.Lease(ctx, time.Hour))
	expire(paused.lease)
	is(t, context.Cause(paused.Context()), ErrLeaseLost)
	is(t, paused.Revoke(ctx), ErrLeaseLost)

	revoked := must(direct.Lease(ctx, 5*time.Second))
	must(direct.revoke(ctx, revoked.ID()))
	<-revoked.Context().Done()
	is(t, context.Cause(revoked.Context()), ErrLeaseLost)

	// The context must end before the cluster deletes the key.
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	cutOff := must(client.Lease(ctx, 4*time.Second))
	must(client.Put(ctx, key, "", WithLease(cutOff.ID())))
	proxies[0].Silence()
	waitForKey(t, direct, key, "missing")
	is(t, context.Cause(cutOff.Context()), ErrLeaseLost)
}

func TestBadLeasesAndRegistrationsAreRejected(t *testing.T) {
	ctx, client, key := begin(t)
	for _, ttl := range []time.Duration{-time.Second, 0, 300 * time.Millisecond} {
		hasReason(t, errorOf(client.Lease(ctx, ttl)), ReasonInvalid)
		hasReason(t, errorOf(client.Register(ctx, key, "", ttl)), ReasonInvalid)
	}
	hasReason(t, errorOf(client.Register(ctx, "", "", time.Minute)), ReasonInvalid)
}

func TestARegisteredKeyReturnsAfterAnOutage(t *testing.T) {
	ctx, direct, key := begin(t)
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	registration := must(client.Register(ctx, key, "here", 2*time.Second))

	proxies[0].Silence()
	waitForKey(t, direct, key, "missing")
	equal(t, registration.IsRegistered(), false)

	proxies[0].Heal()
	waitForKey(t, direct, key, "here")
	eventually(t, "the registration knows its key", registration.IsRegistered)
}

func TestARegistrationReplacesAnExpiredLeaseWithoutAFailure(t *testing.T) {
	ctx, direct, key := begin(t)
	var logged bytes.Buffer
	client := connectWith(t, Config{Endpoints: shared.Endpoints, Logger: slog.New(slog.NewTextHandler(&logged, nil))})
	must(client.Register(ctx, key, "here", time.Hour))

	// As after a pause, the client sees the deletion before a renewal fails.
	must(direct.revoke(ctx, must(direct.Get(ctx, key)).Lease))
	waitForKey(t, direct, key, "here")

	client.Close()
	equal(t, strings.Contains(logged.String(), "cannot register"), false)
}

// logLines receives each line of a log. It needs room for all of them.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func TestOnlyADisplacedRegistrationIsLogged(t *testing.T) {
	ctx, direct, key := begin(t)
	lines := make(logLines, 100)
	client := connectWith(t, Config{Endpoints: shared.Endpoints, Logger: slog.New(slog.NewTextHandler(lines, nil))})

	// The program changes a value as the reference says.
	replaced := must(client.Register(ctx, key+"replaced", "old", time.Hour))
	eventually(t, "the key is watched", func() bool { return isWatched(client, key+"replaced") })
	must(client.Register(ctx, key+"replaced", "new", time.Hour))
	is(t, replaced.End(ctx), nil)

	must(client.Register(ctx, key+"displaced", "", time.Hour))
	must(direct.Put(ctx, key+"displaced", "other"))
	eventually(t, "the client has logged", func() bool { return len(lines) > 0 })
	if line := <-lines; !strings.HasSuffix(line, `once it is missing" key=`+key+"displaced\n") {
		t.Fatal(line)
	}
}

func TestARegistrationRestoresADeletedKeyButYieldsToAnotherWriter(t *testing.T) {
	ctx, client, key := begin(t)
	must(client.Put(ctx, key, "of the last run"))
	registration := must(client.Register(ctx, key, "here", time.Minute))
	equal(t, must(client.Get(ctx, key)).Value, "here")
	equal(t, registration.IsRegistered(), true)

	must(client.Delete(ctx, key))
	waitForKey(t, client, key, "here")

	must(client.Put(ctx, key, "other"))
	eventually(t, "the registration notices", func() bool { return !registration.IsRegistered() })
	equal(t, must(client.Get(ctx, key)).Value, "other")

	must(client.Delete(ctx, key))
	waitForKey(t, client, key, "here")

	// The end of a predecessor does not delete the key of its successor.
	successor := must(client.Register(ctx, key, "successor", time.Minute))
	is(t, registration.End(ctx), nil)
	equal(t, must(client.Get(ctx, key)).Value, "successor")

	for range 2 {
		is(t, successor.End(ctx), nil)
	}
	equal(t, successor.IsRegistered() || must(client.Get(ctx, key)).Found, false)
}
