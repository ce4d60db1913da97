// A leader-elected worker with fenced writes. Start two, and kill the leader.
package main

import (
	"context"
	"log"
	"time"

	"quorate.invalid/quorate"
)

func main() {
	client, err := quorate.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	leader, err := client.Campaign(context.Background(), "jobs/report", "worker")
	for err == nil {
		log.Printf("leading with token %d", leader.Token())
		time.Sleep(time.Second) // the work
		_, err = client.Put(leader.Context(), "report", time.Now().String(), quorate.WithGuard(leader.Guard()))
	}
	log.Fatal(err)
}
