// Command callers makes each kind of call through etcd's Go client, and reports the slowest call and the numbers of
// calls. Its input and output are those of tools/yardsticks/src/callers.rs.
//
//	callers ENDPOINT,…
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	pause   = 50 * time.Millisecond
	timeout = 5 * time.Second
	// Leases outlast a run, so that only the measured calls renew them.
	ttlSeconds = 600
)

var (
	period   atomic.Int64
	hasEnded atomic.Bool
)

type tally struct {
	slowest         time.Duration
	failures, calls int
}

type call func(context.Context) error

// Each function prepares one caller, and returns the call to time.
var kinds = map[string]func(client *clientv3.Client, key string) call{
	"Put": put, "Get": get, "Eventual": eventual, "Renewal": renewal, "Lock": lock, "Event": event,
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: callers ENDPOINT,…")
	}
	endpoints := strings.Split(os.Args[1], ",")

	var running sync.WaitGroup
	for kind, prepare := range kinds {
		for number := range endpoints {
			timed := prepare(connect(endpoints), fmt.Sprint(kind, "/", number))
			running.Go(func() { measure(kind, timed) })
		}
	}
	fmt.Println("ready")

	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		period.Add(1)
	}
	hasEnded.Store(true)
	running.Wait()
	fmt.Println("done")
}

func measure(kind string, timed call) {
	tallies := map[int64]tally{}
	for !hasEnded.Load() {
		began := time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		err := timed(ctx)
		cancel()

		now := period.Load()
		sum := tallies[now]
		sum.slowest = max(sum.slowest, time.Since(began))
		sum.calls++
		if err != nil {
			sum.failures++
		}
		tallies[now] = sum
		time.Sleep(pause)
	}

	for number, sum := range tallies {
		fmt.Println(kind, number, sum.slowest.Milliseconds(), sum.failures, sum.calls)
	}
}

func put(client *clientv3.Client, key string) call {
	return func(ctx context.Context) error { return errorOf(client.Put(ctx, key, "value")) }
}

func get(client *clientv3.Client, key string) call {
	return func(ctx context.Context) error { return errorOf(client.Get(ctx, key)) }
}

func eventual(client *clientv3.Client, key string) call {
	return func(ctx context.Context) error { return errorOf(client.Get(ctx, key, clientv3.WithSerializable())) }
}

func renewal(client *clientv3.Client, _ string) call {
	lease := must(client.Grant(context.Background(), ttlSeconds))
	return func(ctx context.Context) error { return errorOf(client.KeepAliveOnce(ctx, lease.ID)) }
}

func lock(client *clientv3.Client, key string) call {
	mutex := concurrency.NewMutex(must(concurrency.NewSession(client, concurrency.WithTTL(ttlSeconds))), key)
	return func(ctx context.Context) error {
		if err := mutex.Lock(ctx); err != nil {
			return err
		}
		return mutex.Unlock(ctx)
	}
}

// event times a put until its event arrives.
func event(client *clientv3.Client, key string) call {
	events := client.Watch(context.Background(), key, clientv3.WithCreatedNotify())
	<-events
	return func(ctx context.Context) error {
		written, err := client.Put(ctx, key, "value")
		for err == nil {
			select {
			case <-ctx.Done():
				err = ctx.Err()
			case response := <-events:
				if response.Header.Revision >= written.Header.Revision {
					return nil
				}
				err = response.Err()
			}
		}
		return err
	}
}

// connect sets a keep-alive timeout. Without one, the client waits for a vanished host until each call's deadline.
func connect(endpoints []string) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{
		Endpoints: endpoints, DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: time.Second,
	}))
}

func errorOf[T any](_ T, err error) error {
	return err
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
