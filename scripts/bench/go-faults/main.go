// Elects a leader with the Go module and another with etcd's client, and breaks two of five members. For each round,
// it prints whether each leader has kept its lock. Run it under `quorate cluster run`.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"quorate.invalid/quorate"
)

const (
	members = 5

	// ttlSeconds is the module's default. The fault lasts until a lease that was not renewed has expired.
	ttlSeconds = 10
	faultTime  = (ttlSeconds + 2) * time.Second
)

func main() {
	fault := flag.String("fault", "pause", "pause or isolate")
	rounds := flag.Int("rounds", 4, "the number of faults")
	flag.Parse()

	for round := range *rounds {
		fmt.Println(trial(*fault, round))
	}
}

func trial(fault string, round int) (moduleKept, etcdKept bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	var status struct {
		Endpoints []string
		Leader    int
	}
	for status.Leader == 0 {
		check(json.Unmarshal(cluster("status", "-o", "json"), &status))
	}

	module := must(quorate.New(quorate.Config{Endpoints: status.Endpoints}))
	defer module.Close()
	leadership := must(module.Campaign(ctx, fmt.Sprint("module/", round), ""))

	etcd := must(clientv3.New(clientv3.Config{Endpoints: status.Endpoints, Logger: zap.NewNop()}))
	defer etcd.Close()
	session := must(concurrency.NewSession(etcd, concurrency.WithTTL(ttlSeconds)))
	election := concurrency.NewElection(session, fmt.Sprint("etcd/", round))
	check(election.Campaign(ctx, ""))

	// Three rounds in four hit the cluster's leader, which the module prefers.
	minority := []int{(status.Leader+round%4)%members + 1, status.Leader}
	if round%4 == 3 {
		minority[1] = status.Leader%members + 1
	}
	for _, id := range minority {
		cluster(fault, fmt.Sprint(id))
	}
	time.Sleep(faultTime)

	// A leader has kept its lock only if both it and the cluster say so.
	_, err := module.Put(leadership.Context(), "fenced", "", quorate.WithGuard(leadership.Guard()))
	if err != nil {
		log.Printf("%s of members %v, with leader %d: %v", fault, minority, status.Leader, err)
	}
	moduleKept = err == nil
	etcdKept = session.Ctx().Err() == nil && must(module.Get(ctx, election.Key())).Found

	if fault == "isolate" {
		cluster("heal")
	} else {
		for _, id := range minority {
			cluster("resume", fmt.Sprint(id))
		}
	}
	return moduleKept, etcdKept
}

func cluster(arguments ...string) []byte {
	command := exec.Command(os.Getenv("QUORATE_BIN"), append([]string{"cluster"}, arguments...)...)
	output, err := command.Output()
	if failure, ok := err.(*exec.ExitError); ok {
		log.Fatalf("quorate cluster %v: %s", arguments, failure.Stderr)
	}
	return must(output, err)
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
