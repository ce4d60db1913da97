// Command timer times one kind of call, and prints each sample in milliseconds. hosts.py runs it.
//
//	timer [OPTION…] put|watch|get|renew|mutex|round-trip HOST:PORT
//	timer [OPTION…] command PROGRAM [ARG…]
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"os/exec"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// Leases outlast a run, so that they cause no renewals or expiries beside the measured calls.
const ttlSeconds = 3600

var (
	callers = flag.Int("callers", 1, "the number of independent callers, each with its own connection")
	samples = flag.Int("samples", 20, "the number of samples for each caller")
	pause   = flag.Duration("pause", 50*time.Millisecond, "the limit of the random pause before each call")
	ctx     = context.Background()
)

// Each function prepares one caller, and returns the call to time.
var kinds = map[string]func(args []string) func(){
	"put": put, "watch": watch, "get": get, "renew": renew, "mutex": mutex, "command": command, "round-trip": roundTrip,
}

func main() {
	flag.Parse()
	prepare := kinds[flag.Arg(0)]
	if prepare == nil || flag.NArg() < 2 {
		log.Fatal("name a kind of call, and an address or a program")
	}
	var running sync.WaitGroup
	for range *callers {
		running.Go(func() { measure(prepare(flag.Args()[1:])) })
	}
	running.Wait()
}

// measure does not count the first call, which may have to connect.
func measure(call func()) {
	call()
	for range *samples {
		time.Sleep(rand.N(*pause))
		began := time.Now()
		call()
		fmt.Println(time.Since(began).Seconds() * 1000)
	}
}

func put(args []string) func() {
	client := connect(args[0])
	return func() { must(client.Put(ctx, "key", "value")) }
}

// watch times a put until its event arrives, which can be before the put returns.
func watch(args []string) func() {
	writer, events := connect(args[0]), connect(args[0]).Watch(ctx, "news", clientv3.WithCreatedNotify())
	<-events
	return func() {
		go func() { must(writer.Put(ctx, "news", "value")) }()
		if response := <-events; len(response.Events) != 1 {
			log.Fatalf("expected one event, got %+v", response)
		}
	}
}

func get(args []string) func() {
	client := connect(args[0])
	must(client.Put(ctx, "key", "value"))
	return func() { must(client.Get(ctx, "key")) }
}

func renew(args []string) func() {
	client := connect(args[0])
	lease := must(client.Grant(ctx, ttlSeconds))
	return func() { must(client.KeepAliveOnce(ctx, lease.ID)) }
}

// mutex times a release until the next waiter holds the lock. All waiters queue up beforehand, so that only the
// hand-over is under way.
func mutex(args []string) func() {
	client, name, sessions := connect(args[0]), fmt.Sprint("mutex/", rand.Int()), *samples+2
	holders := make(chan *concurrency.Mutex)
	for range sessions {
		go func() {
			lock := concurrency.NewMutex(must(concurrency.NewSession(client, concurrency.WithTTL(ttlSeconds))), name)
			check(lock.Lock(ctx))
			holders <- lock
		}()
	}
	holder := <-holders
	for must(client.Get(ctx, name, clientv3.WithPrefix(), clientv3.WithCountOnly())).Count < int64(sessions) {
		time.Sleep(*pause)
	}
	return func() {
		go func(lock *concurrency.Mutex) { check(lock.Unlock(ctx)) }(holder)
		holder = <-holders
	}
}

func command(args []string) func() {
	return func() {
		if output, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			log.Fatalf("%v: %v: %s", args, err, output)
		}
	}
}

// roundTrip connects to a closed port. The other host's kernel refuses at once, so only the network is timed.
func roundTrip(args []string) func() {
	return func() {
		if _, err := net.Dial("tcp", args[0]); !errors.Is(err, syscall.ECONNREFUSED) {
			log.Fatalf("expected %s to refuse, got %v", args[0], err)
		}
	}
}

func connect(endpoint string) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: []string{endpoint}}))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
