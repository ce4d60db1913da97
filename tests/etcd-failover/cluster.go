package main

import (
	"context"
	"errors"
	"log"
	"os/exec"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	// downtime is the time between a kill and the restart. It lets another member win the election.
	downtime = time.Second

	requestTimeout  = 3 * time.Second
	recoveryTimeout = 30 * time.Second
	retryPause      = 50 * time.Millisecond
)

// A cluster is a set of members that scripts/cluster.sh has started.
type cluster struct {
	dir       string
	endpoints []string
	client    *clientv3.Client
}

func newCluster(dir string, endpoints []string) *cluster {
	c := &cluster{dir: dir, endpoints: endpoints}
	c.client = c.connect()
	return c
}

// connect returns a client with its own connections to all members.
func (c *cluster) connect() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: c.endpoints, Logger: zap.NewNop()})
	if err != nil {
		log.Fatalf("cannot connect: %v", err)
	}
	return client
}

// control runs a command of scripts/cluster.sh for one member.
func (c *cluster) control(command string, member int) {
	output, err := exec.Command("scripts/cluster.sh", command, strconv.Itoa(member), "--dir", c.dir).CombinedOutput()
	if err != nil {
		log.Fatalf("cannot %s member %d: %v\n%s", command, member, err, output)
	}
}

// leader returns the id of the member that reports itself as the leader.
func (c *cluster) leader() int {
	return retry("find the leader", func(ctx context.Context) (int, error) {
		for index, endpoint := range c.endpoints {
			status, err := c.client.Status(ctx, endpoint)
			if err == nil && status.Leader == status.Header.MemberId {
				return index + 1, nil
			}
		}
		return 0, errors.New("no member is the leader")
	})
}

// revision returns the newest revision.
func (c *cluster) revision() int64 {
	return get(c.client, "any").Header.Revision
}

// get makes a linearizable read. It waits through an election.
func get(client *clientv3.Client, key string) *clientv3.GetResponse {
	return retry("read "+key, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return client.Get(ctx, key)
	})
}

// retry repeats a request until it succeeds. It fails the run after recoveryTimeout.
func retry[T any](action string, request func(context.Context) (T, error)) T {
	deadline := time.Now().Add(recoveryTimeout)
	for {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		result, err := request(ctx)
		cancel()
		if err == nil {
			return result
		}
		if time.Now().After(deadline) {
			log.Fatalf("cannot %s within %v: %v", action, recoveryTimeout, err)
		}
		time.Sleep(retryPause)
	}
}
