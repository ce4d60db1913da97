// A worker that leads an election, makes fenced writes, watches them, and reads them at each consistency level. Start two,
// and kill the one that leads.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"example.com/worker/cluster"
	pb "example.com/worker/quorate/v1"
)

const (
	election = "jobs/report"
	key      = "report/page"
	ttl      = 10 * time.Second
)

func main() {
	pages := flag.Int("pages", 3, "how many pages to write, one per second")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *pages); err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, pages int) error {
	members, err := cluster.Connect()
	if err != nil {
		return err
	}

	opening, cancel := context.WithTimeout(ctx, ttl)
	defer cancel()
	session, err := members.OpenSession(opening, ttl)
	if err != nil {
		return fmt.Errorf("cannot open a session (run `quorate cluster start`, or set QUORATE_ENDPOINTS): %w", err)
	}
	defer session.Close()

	current, err := members.Get(ctx, key, nil)
	if err != nil {
		return err
	}
	go watchPages(ctx, members, current.Header)

	log.Printf("campaigning for %s", election)
	leadership, err := session.Campaign(ctx, election, fmt.Sprint("process ", os.Getpid()))
	if err != nil {
		return err
	}
	log.Printf("leading with fencing token %d", leadership.Guard.FencingToken)

	work, stop := context.WithCancel(leadership.Context)
	defer stop()
	defer context.AfterFunc(ctx, stop)()
	if err := writePages(work, leadership, pages); err != nil {
		return err
	}
	return readAtEachLevel(work, members)
}

func watchPages(ctx context.Context, members *cluster.Cluster, after *pb.Header) {
	err := members.Watch(ctx, key, after, func(event *pb.Event) { log.Printf("saw page %s", event.Kv.Value) })
	if ctx.Err() == nil {
		log.Printf("the watch has ended: %v", err)
	}
}

func writePages(ctx context.Context, leadership *cluster.Leadership, pages int) error {
	for page := 1; page <= pages; page++ {
		select {
		case <-time.After(time.Second): // the work
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		if err := leadership.Put(ctx, key, strconv.Itoa(page)); err != nil {
			return err
		}
		log.Printf("wrote page %d", page)
	}
	return nil
}

func readAtEachLevel(ctx context.Context, members *cluster.Cluster) error {
	levels := []*pb.Consistency{
		{Level: pb.Level_LINEARIZABLE},
		{Level: pb.Level_LOG},
		{Level: pb.Level_LEASE},
		{Level: pb.Level_LEASE_OR_INDEX},
		{Level: pb.Level_LEADER_LOCAL},
		{Level: pb.Level_BOUNDED, MaxAgeMs: 500},
		{Level: pb.Level_SESSION},
		{Level: pb.Level_EVENTUAL},
	}

	var newestSeen uint64
	for _, consistency := range levels {
		if consistency.Level == pb.Level_SESSION {
			consistency.MinRevision = newestSeen
		}

		response, err := members.Get(ctx, key, consistency)
		if err != nil {
			return err
		}
		newestSeen = max(newestSeen, response.Header.Revision)

		page := "none"
		if len(response.Kvs) > 0 {
			page = string(response.Kvs[0].Value)
		}
		evidence := response.Evidence
		log.Printf("%-14s page %s, via %s by member %d", consistency.Level, page, evidence.Mechanism, evidence.ServedById)
	}
	return nil
}
