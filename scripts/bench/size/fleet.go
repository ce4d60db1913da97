// Command fleet is scripts/clients/fleet.rs with etcd's Go client.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var registered, lost, events atomic.Int64

func main() {
	programs, err := strconv.Atoi(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	starting := make(chan struct{}, 64)
	for number := range programs {
		go func() {
			starting <- struct{}{}
			renewals, err := register(number)
			<-starting
			if err != nil {
				log.Print(err)
				return
			}
			registered.Add(1)
			for range renewals {
			}
			lost.Add(1)
		}()
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(registered.Load(), lost.Load(), events.Load())
	}
}

func register(number int) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Args[1], ","), Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	soon, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	lease, err := client.Grant(soon, 10)
	if err != nil {
		return nil, err
	}
	if _, err := client.Put(soon, fmt.Sprint("fleet/", number), "up", clientv3.WithLease(lease.ID)); err != nil {
		return nil, err
	}
	changes := client.Watch(context.Background(), "news")
	go func() {
		for change := range changes {
			events.Add(int64(len(change.Events)))
		}
	}()
	return client.KeepAlive(context.Background(), lease.ID)
}
