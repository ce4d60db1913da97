package quorate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	health "google.golang.org/grpc/health/grpc_health_v1"
)

func TestBadConfigurationsAreNamed(t *testing.T) {
	for message, config := range map[string]Config{
		"Endpoints is empty":       {},
		`"db1" does not have`:      {Endpoints: []string{"db1"}},
		"TLS, which is off":        {Endpoints: []string{"https://db1:7401"}},
		`"srv:db:1" does not have`: {Endpoints: []string{shared.Endpoints[0], "srv:db:1"}},
		"needs a user name":        {Endpoints: shared.Endpoints, Password: "secret"},
		"must be UTF-8":            {Endpoints: shared.Endpoints, Username: "\xff"},
	} {
		if _, err := New(config); err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("got %v, want %s", err, message)
		}
	}
}

// This test is not parallel, because it counts the goroutines of the process.
func TestCloseEndsEverythingAndLeavesNoGoroutine(t *testing.T) {
	ctx, name := within(t, patience), fmt.Sprint("close-", prefixes.Add(1))
	before := runtime.NumGoroutine()

	client := connect(t, shared.Endpoints...)
	client.closeWait = patience
	lock := must(client.Lock(ctx, name, lasting))
	waiter := inBackground(func() (*Lock, error) { return client.Lock(ctx, name, lasting) })
	watcher := inBackground(func() (bool, error) { return false, client.waitForChange(ctx, "quiet", lock.Token()) })
	waitForQueue(t, client, name, 2)

	kept := must(client.Lease(ctx, time.Hour))
	registration := must(client.Register(ctx, name+"-worker", "", time.Hour))
	mirror := must(client.Mirror(ctx, name))
	must(client.Get(ctx, name, WithRoute(RouteNearest)))
	leads := make(chan struct{})
	candidate := inBackground(func() (bool, error) {
		return false, client.Elect(ctx, name+"-election", "", func(ctx context.Context, _ *Leadership) error {
			close(leads)
			<-ctx.Done()
			return nil
		})
	})
	<-leads

	client.Close()
	is(t, context.Cause(kept.Context()), ErrClosed)
	is(t, errorOf(candidate()), ErrClosed)
	is(t, errorOf(mirror.Sync(ctx)), ErrClosed)
	is(t, errorOf(client.Register(ctx, name, "", time.Hour)), ErrClosed)
	is(t, errorOf(client.Status(ctx)), ErrClosed)
	equal(t, registration.IsRegistered() || mirror.IsInContact(), false)
	is(t, context.Cause(lock.Context()), ErrClosed)
	is(t, errorOf(waiter()), ErrClosed)
	is(t, errorOf(watcher()), ErrClosed)
	is(t, errorOf(client.Get(ctx, name)), ErrClosed)
	is(t, errorOf(client.Put(ctx, name, "")), ErrClosed)
	is(t, lock.Unlock(ctx), ErrClosed)
	eventually(t, "the goroutines have ended", func() bool { return runtime.NumGoroutine() <= before })

	// The holder's work may still be running, so only the waiter has left.
	other := connect(t, shared.Endpoints...)
	waitForQueue(t, other, name, 1)
	waitForKey(t, other, name+"-worker", "missing")
}

func TestCallsPassAnEndpointThatIsSilentDownOrAnotherProgram(t *testing.T) {
	ctx, _, key := begin(t)
	listen := func() net.Listener {
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		t.Cleanup(func() { listener.Close() })
		return listener
	}

	silent, other := listen(), listen()
	server := grpc.NewServer()
	go server.Serve(other)
	defer server.Stop()

	client, proxies := connectByProxies(t, shared.Endpoints[0], silent.Addr().String(), other.Addr().String(), shared.Endpoints[0])
	proxies[0].Close()
	must(client.Put(ctx, key, "1"))
	equal(t, must(client.Get(ctx, key)).Value, "1")

	hasReason(t, errorOf(connect(t, other.Addr().String()).Put(ctx, key, "2")), "protocol")
}

func TestACallOnAReplacedConnectionNamesTheFailureOfItsMember(t *testing.T) {
	ctx, _, key := begin(t)
	client := connect(t, shared.Endpoints[0])
	must(client.Get(ctx, key))

	m := client.members.all()[0]
	stream := must(health.NewHealthClient(m.conn).Watch(ctx, &health.HealthCheckRequest{}))
	must(stream.Recv())

	// While this call waits, another learns that the member is cut off.
	time.Sleep(redialInterval)
	client.noteFailure(m, &Error{Reason: ReasonNoQuorum, Message: "the leader has no quorum"})

	if _, err := stream.Recv(); !strings.Contains(err.Error(), "the leader has no quorum") {
		t.Fatalf("got %v", err)
	}
}

func TestAClientStaysWithItsCluster(t *testing.T) {
	ctx, client, key := begin(t)
	must(client.Get(ctx, key))

	client.clusterID.Add(1)
	hasReason(t, errorOf(client.Get(ctx, key)), "wrong_cluster")
	hasReason(t, errorOf(client.Put(ctx, key, "")), "wrong_cluster")
}

func TestTheClusterIDIsThatOfTheCommands(t *testing.T) {
	ctx, client, key := begin(t)
	must(client.Get(ctx, key))

	id := regexp.MustCompile(`"cluster_id": ?"?(\d+)`).FindStringSubmatch(run(t, shared, "put", key, "", "-o", "json"))[1]
	equal(t, fmt.Sprint(client.ClusterID()), id)
	equal(t, errorOf(configOf("CLUSTER_ID=0x"+id)) != nil, true)
}

func TestTLSAndLogins(t *testing.T) {
	cluster, ctx := startCluster(t, "--tls", "QUORATE_TOKEN_TTL=2s"), within(t, patience)
	password := filepath.Join(t.TempDir(), "password")
	is(t, os.WriteFile(password, []byte("secret\n"), 0o600), nil)

	// Only the constructor needs the variables, so the slow part can be parallel.
	var client *Client
	t.Run("NewFromEnv", func(t *testing.T) {
		for name, value := range cluster.Env {
			t.Setenv(name, value)
		}
		t.Setenv("QUORATE_USER", "shop")
		t.Setenv("QUORATE_PASSWORD_FILE", password)
		client = must(NewFromEnv())
	})
	defer client.Close()

	// The credentials are ignored at first.
	must(client.Put(ctx, "orders/1", "new"))
	t.Parallel()
	ctx = within(t, testTime)

	for _, user := range []string{"root", "shop"} {
		role := map[string]string{"root": "root", "shop": "orders"}[user]
		run(t, cluster, "role", "add", role, "--exist-ok")
		run(t, cluster, "user", "add", user, "--role", role, "--new-password-file", password)
	}
	run(t, cluster, "role", "grant", "orders", "readwrite", "orders/", "--prefix")
	run(t, cluster, "auth", "enable")

	must(client.Put(ctx, "orders/1", "paid"))
	hasReason(t, errorOf(client.Put(ctx, "salaries/1", "")), "permission_denied")

	// These calls need no permission beyond the user's own keys, and the loops end without one.
	is(t, must(client.Register(ctx, "orders/worker", "", time.Minute)).End(ctx), nil)
	mirror := must(client.Mirror(ctx, "orders/"))
	must(client.List(ctx, "orders/", WithAfter("z")))
	must(client.Status(ctx))
	hasReason(t, errorOf(client.Mirror(ctx, "salaries/")), ReasonPermissionDenied)
	hasReason(t, client.Elect(ctx, "salaries/election", "", nil), ReasonPermissionDenied)

	// A holder, a waiter, a watch and a mirror outlast their tokens.
	lock := must(client.Lock(ctx, "orders/lock"))
	waiter := inBackground(func() (*Lock, error) { return client.Lock(ctx, "orders/lock") })
	watcher := inBackground(func() (bool, error) { return false, client.waitForChange(ctx, "orders/2", lock.Token()) })
	for range 2 {
		token := client.token.peek()
		eventually(t, "the token is replaced", func() bool {
			must(client.Get(ctx, "orders/1"))
			return client.token.peek() != token
		})
	}
	must(client.Put(ctx, "orders/2", "new", WithGuard(lock.Guard())))
	is(t, lock.Unlock(ctx), nil)
	must(waiter())
	must(watcher())
	equal(t, must(mirror.Sync(ctx)).Value("orders/2"), "new")
	mirror.Close()

	// The operator replaces the password, which also invalidates the tokens.
	is(t, os.WriteFile(password, []byte("\ufeffchanged\r\n"), 0o600), nil)
	run(t, cluster, "--user", "root:secret", "user", "passwd", "shop", "--new-password-file", password)
	client.token.discard(client.token.peek())
	must(client.Get(ctx, "orders/1"))

	anonymous := client.config
	anonymous.Username, anonymous.PasswordFile = "", ""
	hasReason(t, errorOf(connectWith(t, anonymous).Put(ctx, "orders/1", "")), "permission_denied")

	bearer := anonymous
	bearer.TokenFile = writeFile(t, "expired")
	withToken := connectWith(t, bearer)
	hasReason(t, errorOf(withToken.Put(ctx, "orders/1", "")), "invalid_token")
	eventually(t, "the client uses the new token", func() bool {
		must(client.Get(ctx, "orders/1"))
		is(t, os.WriteFile(bearer.TokenFile, []byte(client.token.peek()+"\n"), 0o600), nil)
		return errorOf(withToken.Put(ctx, "orders/1", "")) == nil
	})

	wrong := client.config
	wrong.Password, wrong.PasswordFile = "guess", ""
	hasReason(t, errorOf(connectWith(t, wrong).Get(ctx, "orders/1")), "login_failed")

	untrusting := client.config
	untrusting.TLS = client.config.TLS.Clone()
	untrusting.TLS.ServerName = "other"
	doubter := connectWith(t, untrusting)
	eventually(t, "the error names the certificate", func() bool {
		_, err := doubter.Get(within(t, 200*time.Millisecond), "orders/1")
		return errors.Is(err, context.DeadlineExceeded) && strings.Contains(err.Error(), "certificate")
	})
}
