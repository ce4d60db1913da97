// Writes a report under a lock, and stops if the lock is lost. Start two to see them take turns.
package main

import (
	"cmp"
	"context"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"example.com/quorate"
)

func report(client *quorate.Client) error {
	waiting, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	lock, err := client.Acquire(waiting, "jobs/report", 10*time.Second)
	if err != nil {
		return err
	}
	defer lock.Release()
	for page := 1; page <= 3; page++ {
		select {
		case <-time.After(time.Second): // the work
		case <-lock.Context.Done():
			return context.Cause(lock.Context)
		}
		if err := lock.Put("report/page", strconv.Itoa(page)); err != nil {
			return err
		}
		log.Printf("wrote page %d with token %s", page, lock.Token)
	}
	return nil
}

func main() {
	endpoints := strings.Split(cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), "127.0.0.1:7401"), ",")
	if err := report(&quorate.Client{Endpoints: endpoints}); err != nil {
		log.Fatal(err)
	}
}
