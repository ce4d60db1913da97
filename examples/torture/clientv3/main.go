// A client for `quorate torture --client`, on etcd's Go client. It ends up with two holders of one lock:
// a session keeps sending its renewals to a paused member, and notices up to a second late that it has expired.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type request struct {
	ID, TTL, Wait                 int
	F, Key, Value, Old, New, Lock string
}

var session *concurrency.Session
var mutex *concurrency.Mutex

// fencingToken returns the create revision of the mutex's key. mutex.Header().Revision is the revision at which the
// wait has ended, which can be higher than the next holder's token.
func fencingToken(ctx context.Context, etcd *clientv3.Client) (int64, error) {
	own, err := etcd.Get(ctx, mutex.Key())
	if err != nil {
		return 0, err
	}
	if len(own.Kvs) == 0 {
		return 0, concurrency.ErrSessionExpired
	}
	return own.Kvs[0].CreateRevision, nil
}

func run(etcd *clientv3.Client, r request, answer map[string]any) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(1+r.Wait)*time.Second)
	defer cancel()
	putIf := func(compare clientv3.Cmp, value string) (bool, error) {
		txn, err := etcd.Txn(ctx).If(compare).Then(clientv3.OpPut(r.Key, value)).Commit()
		return err == nil && txn.Succeeded, err
	}
	switch r.F {
	case "read":
		found, err := etcd.Get(ctx, r.Key)
		if answer["value"] = nil; err == nil && len(found.Kvs) > 0 {
			answer["value"] = string(found.Kvs[0].Value)
		}
		return err
	case "write":
		_, err = etcd.Put(ctx, r.Key, r.Value)
	case "cas":
		answer["swapped"], err = putIf(clientv3.Compare(clientv3.Value(r.Key), "=", r.Old), r.New)
	case "acquire":
		if session, err = concurrency.NewSession(etcd, concurrency.WithTTL(r.TTL)); err != nil {
			return err
		}
		mutex = concurrency.NewMutex(session, r.Lock)
		if err = mutex.Lock(ctx); err == nil {
			answer["token"], err = fencingToken(ctx, etcd)
		}
		if err != nil {
			session.Orphan()
		}
	case "held":
		answer["held"] = session.Ctx().Err() == nil
	case "guarded":
		answer["done"], err = putIf(mutex.IsOwner(), r.Value)
	case "release":
		err = session.Close()
	}
	return err
}

func main() {
	etcd, err := clientv3.NewFromURLs(strings.Split(os.Getenv("QUORATE_ENDPOINTS"), ","))
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for r := (request{}); err == nil && input.Decode(&r) == nil; r = (request{}) {
		answer := map[string]any{"id": r.ID, "outcome": "ok"}
		if err := run(etcd, r, answer); err != nil {
			answer["outcome"], answer["error"] = "info", err.Error()
		}
		err = output.Encode(answer)
	}
	if err != nil {
		log.Fatal(err)
	}
}
