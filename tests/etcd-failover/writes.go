package main

import (
	"context"
	"fmt"
	"log"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	writesPerSecond = 200

	// unknownOutcome is the revision of a put that returned an error. Such a put may be applied
	// once, or not at all.
	unknownOutcome = -1
)

// A write is the key and the value of a put. No write is sent twice.
type write struct{ key, value string }

// A writeLog records every put with the revision that its response reported.
type writeLog struct {
	acknowledged atomic.Int64

	mutex     sync.Mutex
	revisions map[write]int64
}

func newWriteLog() *writeLog {
	return &writeLog{revisions: map[write]int64{}}
}

// runWriter puts increasing numbers to one key until the context ends.
func (l *writeLog) runWriter(ctx context.Context, id int, client *clientv3.Client) {
	ticks := time.Tick(time.Second * writerCount / writesPerSecond)
	for number := 0; ctx.Err() == nil; number++ {
		l.put(client, write{key: fmt.Sprintf("writer/%d", id), value: strconv.Itoa(number)})
		<-ticks
	}
}

func (l *writeLog) put(client *clientv3.Client, w write) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	revision := int64(unknownOutcome)
	if response, err := client.Put(ctx, w.key, w.value); err == nil {
		revision = response.Header.Revision
		l.acknowledged.Add(1)
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.revisions[w] = revision
}

// check compares the puts with the events of a watcher. The writers must have stopped.
func (l *writeLog) check(events []event) {
	seen := map[write]int64{}
	for _, event := range events {
		if strings.HasPrefix(event.key, lockName) {
			continue
		}
		if _, sent := l.revisions[event.write]; !sent {
			log.Fatalf("violation: revision %d has %v, which no writer sent", event.revision, event.write)
		}
		if earlier, repeated := seen[event.write]; repeated {
			log.Fatalf("violation: %v was applied at revisions %d and %d", event.write, earlier, event.revision)
		}
		seen[event.write] = event.revision
	}
	for w, revision := range l.revisions {
		if revision != unknownOutcome && seen[w] != revision {
			log.Fatalf("violation: %v was acknowledged at revision %d, but has no event there", w, revision)
		}
	}
	acknowledged := int(l.acknowledged.Load())
	log.Printf("all %d acknowledged writes were seen, and %d of %d with an unknown outcome",
		acknowledged, len(seen)-acknowledged, len(l.revisions)-acknowledged)
}
