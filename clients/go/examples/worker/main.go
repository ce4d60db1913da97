// A leader-elected worker with fenced writes. Start two, and kill the leader.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"quorate.invalid/quorate"
)

func main() {
	client, err := quorate.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	shutdown, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	err = client.Elect(shutdown, "locks/report", "worker", func(ctx context.Context, leader *quorate.Leadership) error {
		for ctx.Err() == nil {
			log.Printf("leading with token %d", leader.Token())
			time.Sleep(time.Second) // the work
			if _, err := client.Put(ctx, "report", time.Now().String(), quorate.WithGuard(leader.Guard())); err != nil {
				return err
			}
		}
		return nil
	})
	if shutdown.Err() == nil {
		log.Fatal(err)
	}
}
