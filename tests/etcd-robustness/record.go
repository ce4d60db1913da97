package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

const (
	// New faults are begun for faultsTime, and until there have been faultsMin of them.
	faultsTime = 4 * time.Second
	faultsMin  = 2

	// Before and after each fault, the cluster gets calmTime. That is extended up to calmTimeMax until it has applied
	// calmWrites writes.
	calmTime    = 500 * time.Millisecond
	calmTimeMax = 5 * time.Second
	calmWrites  = 30

	// recoveryTimeout limits each wait for the cluster after a fault has ended.
	recoveryTimeout = 30 * time.Second
)

// record runs a scenario, and returns what every client sent and received.
func record(c *cluster, s scenario) ([]report.ClientReport, error) {
	ctx, cancel := context.WithTimeout(context.Background(), faultsTime+3*recoveryTimeout)
	defer cancel()
	clients := client.NewSet(identity.NewIDProvider(), time.Now())
	lastRevision, done := make(chan int64, 1), make(chan error, 2)
	go func() {
		// One watch of all keys on each member.
		done <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: zap.NewNop(), Endpoints: c.endpoints, MaxRevisionChan: lastRevision, ClientSet: clients,
		})
	}()
	go func() {
		defer close(lastRevision)
		revision, err := exercise(ctx, c, s, clients)
		done <- err
		lastRevision <- revision
	}()
	// Some of the suite's loops ignore their context, so they are abandoned if it ends.
	for range cap(done) {
		select {
		case err := <-done:
			if err != nil {
				return nil, err
			}
		case <-ctx.Done():
			return nil, errors.New("a request or a watch did not finish after the faults")
		}
	}
	return clients.Reports(), nil
}

// exercise sends traffic during the faults, and then a last write, whose revision it returns.
func exercise(ctx context.Context, c *cluster, s scenario, clients *client.ClientSet) (int64, error) {
	if err := traffic.CheckEmptyDatabaseAtStart(ctx, zap.NewNop(), c.endpoints, clients); err != nil {
		return 0, err
	}
	var running sync.WaitGroup
	finish := make(chan struct{})
	observer, err := clients.NewClient(c.endpoints)
	if err != nil {
		return 0, err
	}
	err = startTraffic(ctx, &running, c.endpoints, clients, s.traffic, finish)
	revision := awaitWrites(ctx, observer, 0)
	end := time.Now().Add(faultsTime)
	for faults := 0; err == nil && (faults < faultsMin || time.Now().Before(end)); faults++ {
		err = s.inject(c, s.faultDuration())
		revision = awaitWrites(ctx, observer, revision)
	}
	close(finish)
	if err != nil {
		return 0, err
	}
	running.Wait()
	return writeLast(ctx, c, clients)
}

// awaitWrites leaves the cluster alone until it has made progress since a revision, so that a slow machine does not
// spend a whole run in faults. It returns the new revision.
func awaitWrites(ctx context.Context, observer *client.RecordingClient, since int64) (revision int64) {
	ctx, cancel := context.WithTimeout(ctx, calmTimeMax)
	defer cancel()
	for revision = since; revision < since+calmWrites && ctx.Err() == nil; {
		time.Sleep(calmTime)
		if response, err := observer.Get(ctx, "last"); err == nil {
			revision = response.Header.Revision
		}
	}
	return revision
}

// startTraffic starts the suite's readers, writers, watchers and compactor. They run until finish is closed.
func startTraffic(ctx context.Context, running *sync.WaitGroup, endpoints []string, clients *client.ClientSet,
	kind traffic.Traffic, finish <-chan struct{},
) error {
	load, watches := traffic.KeyValueMedium, traffic.WatchDefault
	limiter := rate.NewLimiter(rate.Limit(load.MaximalQPS), int(load.MaximalQPS))
	keys, objects := traffic.NewKeyStore(10, "key"), traffic.NewKubernetesStorage()
	return errors.Join(
		traffic.SimulateKeyValueTraffic(ctx, running, &load, endpoints, clients, kind, traffic.RunTrafficLoopParam{
			QPSLimiter: limiter, KeyStore: keys, Storage: objects, Finish: finish,
			IDs: clients.IdentityProvider(), LeaseIDStorage: identity.NewLeaseIDStorage(),
			NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(load.MaxNonUniqueRequestConcurrency),
		}),
		traffic.SimulateWatchTraffic(ctx, running, &watches, endpoints, clients, kind, traffic.RunWatchLoopParam{
			QPSLimiter: limiter, KeyStore: keys, Storage: objects, Finish: finish, Config: watches, Logger: zap.NewNop(),
		}),
		traffic.SimulateCompactionTraffic(ctx, running, &traffic.CompactionDefault, endpoints, clients, kind,
			traffic.RunCompactLoopParam{Period: traffic.CompactionDefault.Period, Finish: finish}),
	)
}

// writeLast makes the successful write with which the suite's validation expects a history to end.
func writeLast(ctx context.Context, c *cluster, clients *client.ClientSet) (int64, error) {
	last, err := clients.NewClient(c.endpoints)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	for attempt := 0; ; attempt++ {
		// Writes that have timed out may still be on their way.
		time.Sleep(calmTime)
		response, err := last.Put(ctx, "last", fmt.Sprint(attempt))
		if err == nil {
			return response.Header.Revision, nil
		}
		if ctx.Err() != nil {
			return 0, fmt.Errorf("no write succeeded within %v after the faults: %w", recoveryTimeout, err)
		}
	}
}
