package quorate

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"quorate.invalid/quorate/internal/testcluster"
)

// patience is the limit for anything that must happen, on a busy machine too.
const patience = time.Minute

// testTime is the limit for all the calls of a test together.
const testTime = 3 * patience

// lasting is for the locks whose TTL is not the subject of a test. A busy machine can stall for longer than the default,
// and an entry that expires could hide a missing release.
var lasting = WithLockTTL(time.Hour)

// shared serves the examples, and the tests that break no member.
var shared *testcluster.Cluster

func TestMain(m *testing.M) {
	// No test needs an election here, so the members may take long to suspect each other.
	var err error
	if shared, err = testcluster.Start("QUORATE_ELECTION_TIMEOUT_MAX=3s"); err != nil {
		log.Fatal(err)
	}
	defer shared.Stop()

	for _, name := range []string{"USER", "TOKEN", "TOKEN_FILE", "CLUSTER_ID", "CLIENT_TLS_CA", "CLIENT_TLS_CERT", "CLIENT_TLS_KEY"} {
		os.Unsetenv("QUORATE_" + name)
	}
	os.Setenv("QUORATE_ENDPOINTS", shared.Env["QUORATE_ENDPOINTS"])
	m.Run()
}

var prefixes atomic.Int64

// begin makes a test parallel. It returns the test's context, a client of the shared cluster, and an unused key.
func begin(t *testing.T) (context.Context, *Client, string) {
	t.Parallel()
	return within(t, testTime), connect(t, shared.Endpoints...), fmt.Sprintf("%s-%d.", t.Name(), prefixes.Add(1))
}

func within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	return ctx
}

func connect(t *testing.T, endpoints ...string) *Client {
	return connectWith(t, Config{Endpoints: endpoints})
}

func connectWith(t *testing.T, config Config) *Client {
	client := must(New(config))
	t.Cleanup(func() { client.Close() })
	return client
}

// connectByProxies returns a client that reaches each of these endpoints through a proxy.
func connectByProxies(t *testing.T, endpoints ...string) (*Client, []*testcluster.Proxy) {
	proxies := startProxies(t, endpoints...)
	var config Config
	for _, proxy := range proxies {
		config.Endpoints = append(config.Endpoints, proxy.Endpoint)
	}
	return connectWith(t, config), proxies
}

func startProxies(t *testing.T, endpoints ...string) (proxies []*testcluster.Proxy) {
	for _, endpoint := range endpoints {
		proxy := must(testcluster.NewProxy(endpoint))
		t.Cleanup(proxy.Close)
		proxies = append(proxies, proxy)
	}
	return proxies
}

// preferred waits until the client knows the leader, and returns its index.
func preferred(t *testing.T, client *Client) (leader int) {
	eventually(t, "the client knows the leader", func() bool {
		for index, m := range client.members.all() {
			if m.rank(true) < 0 {
				leader = index
				return true
			}
		}
		return false
	})
	return leader
}

func startCluster(t *testing.T, settings ...string) *testcluster.Cluster {
	t.Helper()
	cluster, err := testcluster.Start(settings...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cluster.Stop() })
	return cluster
}

// run runs a quorate command, and returns its output.
func run(t *testing.T, cluster *testcluster.Cluster, arguments ...string) string {
	t.Helper()
	output, err := cluster.Command(arguments...).CombinedOutput()
	if err != nil {
		t.Fatalf("quorate %q: %v: %s", arguments, err, output)
	}
	return string(output)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func errorOf[T any](_ T, err error) error {
	return err
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

// is checks that err matches all targets, and that it matches ErrUnknownOutcome only if that is one of them.
func is(t *testing.T, err error, targets ...error) {
	t.Helper()
	isUnknown := false
	for _, target := range targets {
		isUnknown = isUnknown || target == ErrUnknownOutcome
		if !errors.Is(err, target) {
			t.Fatalf("got %v, want %v", err, target)
		}
	}
	if !isUnknown && errors.Is(err, ErrUnknownOutcome) {
		t.Fatalf("the outcome is unknown: %v", err)
	}
}

func hasReason(t *testing.T, err error, reason string) {
	t.Helper()
	if e, ok := errors.AsType[*Error](err); !ok || e.Reason != reason || e.MaybeApplied {
		t.Fatalf("got %#v, want the reason %s", err, reason)
	}
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// inBackground returns a function that waits for the result of f.
func inBackground[T any](f func() (T, error)) func() (T, error) {
	var value T
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		value, err = f()
	}()

	return func() (T, error) {
		<-done
		return value, err
	}
}

func waitForQueue(t *testing.T, client *Client, name string, length int) {
	t.Helper()
	eventually(t, fmt.Sprintf("the queue has %d entries", length), func() bool {
		return len(must(client.List(t.Context(), name+"/")).KVs) == length
	})
}

// waitForKey waits until a key has this value, or is "missing".
func waitForKey(t *testing.T, client *Client, key, want string) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s is %s", key, want), func() bool {
		got := must(client.Get(t.Context(), key))
		return got.Found && got.Value == want || !got.Found && want == "missing"
	})
}

// expire leaves a lease as a process finds it after a long pause, before any timer has fired. The lease needs a long TTL,
// because a renewal would undo this.
func expire(l *lease) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.deadline = time.Now()
}
