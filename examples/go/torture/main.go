// Lets `quorate torture --client` test the example.
//
// Build it with `go build -C examples/go -o ../../target/go-client ./torture`, and pass `--client target/go-client`.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"example.com/quorate"
)

type request struct {
	ID, TTL, Wait                 int
	F, Key, Value, Old, New, Lock string
}

var client = quorate.Client{Endpoints: strings.Split(os.Getenv("QUORATE_ENDPOINTS"), ",")}
var lock *quorate.Lock

func run(r request, answer map[string]any) (err error) {
	var got quorate.Answer
	switch path := "kv/" + url.PathEscape(r.Key); r.F {
	case "read":
		if got, err = client.Call("GET", path, nil, time.Second); err == nil {
			answer["value"] = got.Kvs[0].Value
		} else if got.Status == http.StatusNotFound {
			answer["value"], err = nil, nil
		}
	case "write":
		_, err = client.Call("PUT", path, map[string]any{"value": r.Value}, time.Second)
	case "cas":
		got, err = client.Call("PUT", path, map[string]any{"value": r.New, "if_value": r.Old}, time.Second)
		if answer["swapped"] = err == nil; got.Status == http.StatusPreconditionFailed {
			return nil
		}
	case "acquire":
		waiting, cancel := context.WithTimeout(context.Background(), time.Duration(r.Wait)*time.Second)
		defer cancel()
		if lock, err = client.Acquire(waiting, r.Lock, time.Duration(r.TTL)*time.Second); err == nil {
			answer["token"] = lock.Token
		}
	case "held":
		answer["held"] = lock.Held()
	case "guarded":
		err = lock.Put(r.Key, r.Value)
		if answer["done"] = err == nil; errors.Is(err, quorate.ErrLost) {
			return nil
		}
	case "release":
		lock.Release()
	}
	return err
}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for r := (request{}); input.Decode(&r) == nil; r = (request{}) {
		answer := map[string]any{"id": r.ID, "outcome": "ok"}
		if err := run(r, answer); err != nil {
			answer = map[string]any{"id": r.ID, "outcome": "info", "error": err.Error()}
		}
		if err := output.Encode(answer); err != nil {
			log.Fatal(err)
		}
	}
}
