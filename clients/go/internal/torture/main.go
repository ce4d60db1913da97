// Torture lets `quorate torture --client` test the module. docs/torture-client.md describes the protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"quorate.invalid/quorate"
)

const timeout = 2 * time.Second

type request struct {
	ID                            int
	TTL, Wait                     float64
	F, Key, Value, Old, New, Lock string
	Steps                         []request
}

type response = map[string]any

type adapter struct {
	client *quorate.Client
	lock   *quorate.Lock
}

func main() {
	client, err := quorate.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	a := adapter{client: client}
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var r request
		if err := input.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}

		if err := output.Encode(a.respond(r)); err != nil {
			log.Fatal(err)
		}
	}
}

// respond passes on the module's own judgement of an outcome, so that the test checks it too.
func (a *adapter) respond(r request) response {
	result, err := a.run(r)
	switch {
	case errors.Is(err, quorate.ErrUnknownOutcome):
		result = response{"outcome": "info", "error": err.Error()}
	case err != nil:
		result = response{"outcome": "fail", "error": err.Error()}
	default:
		result["outcome"] = "ok"
	}

	result["id"] = r.ID
	return result
}

func (a *adapter) run(r request) (response, error) {
	limit := timeout
	if r.F == "acquire" {
		limit = seconds(r.Wait)
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()

	switch r.F {
	case "start":
		return response{}, nil

	case "read":
		got, err := a.client.Get(ctx, r.Key)
		if err != nil || !got.Found {
			return response{"value": nil}, err
		}
		return response{"value": got.Value}, nil

	case "write":
		_, err := a.client.Put(ctx, r.Key, r.Value)
		return response{}, err

	case "cas":
		done, err := a.client.Txn(ctx, quorate.Txn{
			If:   []quorate.Cmp{quorate.Value(r.Key).Equal(r.Old)},
			Then: []quorate.Op{quorate.OpPut(r.Key, r.New)},
		})
		return response{"swapped": err == nil && done.Succeeded}, err

	case "txn":
		return a.transact(ctx, r.Steps)

	case "acquire":
		lock, err := a.client.Lock(ctx, r.Lock, quorate.WithLockTTL(seconds(r.TTL)))
		if err != nil {
			return nil, err
		}
		a.lock = lock
		return response{"token": lock.Token()}, nil

	case "held":
		return response{"held": a.lock.Context().Err() == nil}, nil

	case "guarded":
		// With the lock's own context, a late write would not even be sent.
		_, err := a.client.Put(ctx, r.Key, r.Value, quorate.WithGuard(a.lock.Guard()))
		if errors.Is(err, quorate.ErrLockLost) && !errors.Is(err, quorate.ErrUnknownOutcome) {
			return response{"done": false}, nil
		}
		return response{"done": true}, err

	case "release":
		// The holder has stopped in any case, and the lease expires if the release fails.
		_ = a.lock.Unlock(ctx)
		return response{}, nil
	}
	return nil, fmt.Errorf("unknown request %q", r.F)
}

// transact reads the lists, and commits the steps if none of the lists has changed meanwhile.
func (a *adapter) transact(ctx context.Context, steps []request) (response, error) {
	var txn quorate.Txn
	lists := map[string][]string{}
	changed := map[string]bool{}
	reads := [][]string{}

	for _, step := range steps {
		if _, ok := lists[step.Key]; !ok {
			got, err := a.client.Get(ctx, step.Key)
			if err != nil {
				return nil, err
			}
			lists[step.Key] = strings.Fields(got.Value)
			txn.If = append(txn.If, quorate.ModRevision(step.Key).Equal(got.ModRevision))
		}

		if step.F == "append" {
			lists[step.Key] = append(lists[step.Key], step.Value)
			changed[step.Key] = true
		} else {
			reads = append(reads, lists[step.Key])
		}
	}
	for key := range changed {
		txn.Then = append(txn.Then, quorate.OpPut(key, strings.Join(lists[key], " ")))
	}

	done, err := a.client.Txn(ctx, txn)
	if err == nil && !done.Succeeded {
		err = errors.New("another transaction came first")
	}
	return response{"lists": reads}, err
}

func seconds(count float64) time.Duration {
	return time.Duration(count * float64(time.Second))
}
