// Command mutex measures how often etcd's Go client can lock and unlock. scripts/bench/locks.sh runs it.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const warmup = time.Second

func main() {
	endpoints := flag.String("endpoints", "", "the members' addresses, separated by commas")
	clients := flag.Int("clients", 1, "the number of clients, each with a session of its own")
	locks := flag.Int("locks", 1, "the number of locks that the clients share")
	duration := flag.Duration("duration", 3*time.Second, "the measured time")
	flag.Parse()

	var cycles atomic.Int64
	var stopped atomic.Bool
	var running sync.WaitGroup
	for number := range *clients {
		client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(*endpoints, ",")})
		check(err)
		session, err := concurrency.NewSession(client)
		check(err)
		mutex := concurrency.NewMutex(session, fmt.Sprint("bench/mutex/", number%*locks))
		running.Add(1)
		go func() {
			defer running.Done()
			for !stopped.Load() {
				check(mutex.Lock(context.Background()))
				check(mutex.Unlock(context.Background()))
				cycles.Add(1)
			}
			check(session.Close())
		}()
	}
	time.Sleep(warmup)
	before := cycles.Load()
	time.Sleep(*duration)
	fmt.Printf("%.0f\n", float64(cycles.Load()-before)/duration.Seconds())
	stopped.Store(true)
	running.Wait()
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
