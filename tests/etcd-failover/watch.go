package main

import (
	"context"
	"fmt"
	"log"
	"slices"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// An event is a put or a delete that a watcher has received.
type event struct {
	write
	revision int64
	deleted  bool
}

// A watcher records the events of all keys. Each revision of this test changes exactly one key, so
// the events must have consecutive revisions.
type watcher struct {
	id            int
	firstRevision int64

	mutex  sync.Mutex
	events []event
}

// startWatcher opens one watch for the whole run. The client resumes it when its member is killed.
func startWatcher(id int, client *clientv3.Client, firstRevision int64) *watcher {
	w := &watcher{id: id, firstRevision: firstRevision}
	go w.receive(client.Watch(context.Background(), "", clientv3.WithPrefix(), clientv3.WithRev(firstRevision)))
	return w
}

func (w *watcher) receive(responses clientv3.WatchChan) {
	var err error
	for response := range responses {
		err = response.Err()
		for _, received := range response.Events {
			w.record(event{
				write:    write{key: string(received.Kv.Key), value: string(received.Kv.Value)},
				revision: received.Kv.ModRevision,
				deleted:  received.Type == clientv3.EventTypeDelete,
			})
		}
	}
	log.Fatalf("violation: the watch of watcher %d has ended: %v", w.id, err)
}

func (w *watcher) record(e event) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if expected := w.firstRevision + int64(len(w.events)); e.revision != expected {
		log.Fatalf("violation: watcher %d received revision %d instead of %d", w.id, e.revision, expected)
	}
	w.events = append(w.events, e)
}

// eventsUntil waits for the events up to and including a revision, and returns them.
func (w *watcher) eventsUntil(revision int64) []event {
	count := int(revision - w.firstRevision + 1)
	return retry("receive all events", func(context.Context) ([]event, error) {
		w.mutex.Lock()
		defer w.mutex.Unlock()
		if len(w.events) < count {
			return nil, fmt.Errorf("watcher %d has %d of %d", w.id, len(w.events), count)
		}
		return w.events[:count], nil
	})
}

// agreedEvents returns the events up to a revision. They must be the same for all watchers.
func agreedEvents(watchers []*watcher, revision int64) []event {
	events := watchers[0].eventsUntil(revision)
	for _, other := range watchers[1:] {
		if !slices.Equal(events, other.eventsUntil(revision)) {
			log.Fatalf("violation: watchers 0 and %d received different events", other.id)
		}
	}
	return events
}
