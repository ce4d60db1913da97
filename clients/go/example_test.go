package quorate_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"quorate.invalid/quorate"
)

// connect returns a client of the cluster in QUORATE_ENDPOINTS.
func connect() *quorate.Client {
	client, err := quorate.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func Example() {
	client, err := quorate.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	if _, err := client.Put(ctx, "greeting", "hello"); err != nil {
		log.Fatal(err)
	}

	got, err := client.Get(ctx, "greeting")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(got.Value, got.Evidence.Level)
	// Output: hello linearizable
}

func ExampleClient_Get_bounded() {
	client := connect()
	defer client.Close()

	// Any member can answer this by itself, as long as it has heard from the leader lately.
	got, err := client.Get(context.Background(), "flags/dark-mode", quorate.WithMaxAge(30*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(got.Found, got.Evidence.Mechanism)
	// Output: false staleness_bound
}

// All pages are from the revision of the first, whatever is written in between.
func ExampleClient_List_pages() {
	client := connect()
	defer client.Close()
	ctx := context.Background()

	for _, key := range []string{"audit/1", "audit/2", "audit/3"} {
		if _, err := client.Put(ctx, key, "entry"); err != nil {
			log.Fatal(err)
		}
	}

	var last string
	var revision int64
	for more := true; more; {
		page, err := client.List(ctx, "audit/", quorate.WithLimit(2), quorate.WithAfter(last), quorate.WithRevision(revision))
		if err != nil {
			log.Fatal(err) // after ErrCompacted, start again
		}

		for _, kv := range page.KVs {
			last = kv.Key
		}
		revision, more = page.Revision, page.More
		fmt.Println(len(page.KVs), "up to", last)
	}
	// Output:
	// 2 up to audit/2
	// 1 up to audit/3
}

func ExampleClient_Put_unknownOutcome() {
	client := connect()
	defer client.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	_, err := client.Put(ctx, "orders/17", "paid")
	switch {
	case errors.Is(err, quorate.ErrUnknownOutcome):
		fmt.Println("maybe written")
	case err != nil:
		fmt.Println("not written")
	default:
		fmt.Println("written")
	}
	// Output: written
}

func ExampleClient_Txn() {
	client := connect()
	defer client.Close()

	// Reserve a name for an hour, or find out who has it.
	reserve := quorate.Txn{
		If:   []quorate.Cmp{quorate.Version("names/ada").Equal(0)},
		Then: []quorate.Op{quorate.OpPut("names/ada", "user 7")},
		Else: []quorate.Op{quorate.OpGet("names/ada")},
	}
	for range 2 {
		done, err := client.Txn(context.Background(), reserve, quorate.WithTTL(time.Hour))
		if err != nil {
			log.Fatal(err)
		}

		if done.Succeeded {
			fmt.Println("reserved")
		} else {
			fmt.Println("taken by", done.Results[0].Value)
		}
	}
	// Output:
	// reserved
	// taken by user 7
}

func ExampleClient_WatchPrefix() {
	client := connect()
	defer client.Close()
	ctx := context.Background()

	current, err := client.List(ctx, "config/")
	if err != nil {
		log.Fatal(err)
	}
	if _, err := client.Put(ctx, "config/color", "blue"); err != nil {
		log.Fatal(err)
	}

	// The watch begins right after the listing, so it misses nothing.
	for change, err := range client.WatchPrefix(ctx, "config/", current.Revision+1) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(change.Events[0].Key, change.Events[0].Value)
		break
	}
	// Output: config/color blue
}

func ExampleClient_Lock() {
	client := connect()
	defer client.Close()

	lock, err := client.Lock(context.Background(), "locks/ledger")
	if err != nil {
		log.Fatal(err)
	}

	// The context stops the work when the lock is lost, and the guard rejects a write that comes too late.
	if _, err := client.Put(lock.Context(), "balance", "100", quorate.WithGuard(lock.Guard())); err != nil {
		log.Print(err)
	}

	fmt.Println(lock.Unlock(context.Background()))
	// Output: <nil>
}

func ExampleClient_Campaign() {
	client := connect()
	defer client.Close()
	ctx := context.Background()

	leadership, err := client.Campaign(ctx, "locks/scheduler", "10.0.0.1:9000")
	if err != nil {
		log.Fatal(err)
	}
	defer leadership.Resign(ctx)

	leader, err := client.Leader(ctx, "locks/scheduler")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(leader.Value, leader.Token == leadership.Token())
	// Output: 10.0.0.1:9000 true
}

func ExampleClient_Elect_periodicJob() {
	client := connect()
	defer client.Close()
	shutdown, stop := context.WithCancel(context.Background())
	defer stop()

	err := client.Elect(shutdown, "locks/report", "web-1", func(ctx context.Context, leader *quorate.Leadership) error {
		for {
			// The last run may have been another leader's. A missing key gives the zero time.
			got, err := client.Get(ctx, "report/last-run")
			if err != nil {
				return err
			}
			last, _ := time.Parse(time.RFC3339, got.Value)

			select {
			case <-time.After(time.Until(last.Add(time.Hour))):
			case <-ctx.Done():
			}
			if ctx.Err() != nil {
				return nil
			}

			// If the process dies between these two steps, the next leader repeats the run.
			fmt.Println("reporting")
			now := time.Now().Format(time.RFC3339)
			if _, err := client.Put(ctx, "report/last-run", now, quorate.WithGuard(leader.Guard())); err != nil {
				return err
			}
			stop() // ends this example
		}
	})
	fmt.Println(errors.Is(err, context.Canceled))
	// Output:
	// reporting
	// true
}

func ExampleClient_Register() {
	client := connect()
	defer client.Close()
	ctx := context.Background()

	registration, err := client.Register(ctx, "services/web-1", "10.0.0.1:9000", 10*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	defer registration.End(ctx)

	// Any process can keep the list of instances in memory.
	services, err := client.Mirror(ctx, "services/")
	if err != nil {
		log.Fatal(err)
	}
	defer services.Close()

	for instance := range services.Snapshot().All() {
		fmt.Println(instance.Key, instance.Value)
	}
	// Output: services/web-1 10.0.0.1:9000
}
