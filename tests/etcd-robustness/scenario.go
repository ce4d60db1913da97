package main

import (
	"fmt"
	"math/rand/v2"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

// A scenario is one kind of traffic under one kind of fault.
type scenario struct {
	workload
	fault
	// outlastsClients means that each fault lasts at least as long as the clients' timeout.
	outlastsClients bool
}

type workload struct {
	name    string
	traffic traffic.Traffic
}

type fault struct {
	name string
	// inject causes the fault, and ends it after the given time.
	inject func(*cluster, time.Duration) error
}

// The number of workloads shares no factor with the numbers of faults, so every combination comes up.
var (
	workloads = []workload{
		{"puts", traffic.EtcdPut},
		{"Kubernetes", traffic.Kubernetes},
		{"puts, deletes and leases", traffic.EtcdPutDeleteLease},
		{"Kubernetes creates and deletes", traffic.KubernetesCreateDelete},
		{"puts and deletes", traffic.EtcdDelete},
	}

	pauseLeader = fault{"pause the leader", interrupt("pause", "resume", 0, 1)}
	stallDisks  = fault{"stall all disks", (*cluster).stallDisks}

	longFaults  = []fault{stallDisks, pauseLeader, {"pause both followers", interrupt("pause", "resume", 1, 3)}}
	shortFaults = []fault{
		{"kill the leader", interrupt("kill", "restart", 0, 1)},
		{"kill a follower", interrupt("kill", "restart", 1, 2)},
		{"kill all members", interrupt("kill", "restart", 0, 3)},
		pauseLeader,
		stallDisks,
		{"pause a follower", interrupt("pause", "resume", 1, 2)},
	}
)

// scenarioOf returns the scenario of a run. The faults of every second run outlast the clients' timeout.
func scenarioOf(run int) scenario {
	turn, outlastsClients, faults := run/2, run%2 == 0, shortFaults
	if outlastsClients {
		faults = longFaults
	}
	return scenario{workloads[turn%len(workloads)], faults[turn%len(faults)], outlastsClients}
}

// interrupt returns a fault of the members from first up to end, where the leader is number 0.
func interrupt(begin, finish string, first, end int) func(*cluster, time.Duration) error {
	return func(c *cluster, duration time.Duration) error {
		members, err := c.members()
		if err != nil {
			return err
		}
		if err := c.control(begin, members[first:end]); err != nil {
			return err
		}
		time.Sleep(duration)
		return c.control(finish, members[first:end])
	}
}

// faultDuration draws the length of one fault.
func (s scenario) faultDuration() time.Duration {
	if s.outlastsClients {
		return clientTimeout + rand.N(clientTimeout)
	}
	return clientTimeout/5 + rand.N(clientTimeout/2)
}

// settings returns the members' environment variables.
func (s scenario) settings() []string {
	// Frequent snapshots make members restart from them, and catch up with them.
	settings := []string{"QUORATE_SNAPSHOT_LOG_BYTES=16KiB"}
	if s.outlastsClients {
		// With the default timeouts, an election would end most waiting writes before their clients give up.
		settings = append(settings, "QUORATE_ELECTION_TIMEOUT_MIN=500ms", "QUORATE_ELECTION_TIMEOUT_MAX=700ms")
	}
	return settings
}

func (s scenario) String() string {
	if s.outlastsClients {
		return fmt.Sprintf("%s; %s until clients time out", s.workload.name, s.fault.name)
	}
	return fmt.Sprintf("%s; %s", s.workload.name, s.fault.name)
}
