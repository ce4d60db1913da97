// Command adapter lets the libraries' suite drive this module. tests/libraries/README.md describes the protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"runtime"
	"sync"
	"time"

	"quorate.invalid/quorate"
)

// A request is a command, with the arguments of all commands. Times are in seconds.
type request struct {
	ID         int
	Command    string
	Timeout    float64
	ClusterID  uint64 `json:"cluster_id,string"`
	Key        string
	Size       int
	TTL        float64
	Lock       int
	Level      quorate.Level
	Route      string
	Revision   *int64
	Gets       []string
	Puts       []string
	Lease      uint64
	RequestID  string `json:"request_id"`
	End        string
	Limit      int
	Descending bool
	KeysOnly   bool `json:"keys_only"`
	Shared     bool
	Permits    int
	Previous   bool
	Delay      float64
}

// A session is a client, and what it holds.
type session struct {
	client *quorate.Client
	locks  sync.Map // the *quorate.Lock for the id of the command that has taken it
}

// commands has the commands that need a client. Each gets a context with the request's timeout.
var commands = map[string]func(*session, context.Context, request) (any, error){
	"close":     (*session).close,
	"status":    (*session).status,
	"put":       (*session).put,
	"get":       (*session).get,
	"txn":       (*session).txn,
	"increment": (*session).increment,
	"list":      (*session).list,
	"stream":    (*session).stream,
	"count":     (*session).count,
	"delete":    (*session).delete,
	"lease":     (*session).lease,
	"register":  (*session).register,
	"lock":      (*session).lock,
	"unlock":    (*session).unlock,
	"held":      (*session).held,
	"work":      (*session).work,
	"lead":      (*session).lead,
	"observe":   (*session).observe,
	"watch":     (*session).watch,
	"mirror":    (*session).mirror,
	"snapshots": (*session).snapshots,
}

// unsupported is the error for a command that the module has no call for.
type unsupported string

func (u unsupported) Error() string { return string(u) }

func main() {
	requests := json.NewDecoder(os.Stdin)
	requests.DisallowUnknownFields()

	var current *session
	for {
		r := request{Size: 1}
		if err := requests.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}

		switch r.Command {
		case "connect":
			client, err := connect(r)
			current = &session{client: client}
			r.respond(nil, err)
		case "tasks":
			r.respond(runtime.NumGoroutine(), nil)
		default:
			go current.run(r)
		}
	}
}

func (s *session) run(r request) {
	command, ok := commands[r.Command]
	if !ok {
		r.respond(nil, unsupported(r.Command))
		return
	}

	ctx := quorate.WithRequestID(context.Background(), r.RequestID)
	if r.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, seconds(r.Timeout))
		defer cancel()
	}
	r.respond(command(s, ctx, r))
}

func (s *session) close(context.Context, request) (any, error) {
	return nil, s.client.Close()
}

func (s *session) status(ctx context.Context, _ request) (any, error) {
	members, err := s.client.Status(ctx)
	if err != nil {
		return nil, err
	}

	leaders := map[uint64]uint64{}
	for _, member := range members {
		if member.Err == nil {
			leaders[member.ID] = member.LeaderID
		}
	}
	return leaders, nil
}

func (r request) respond(result any, err error) {
	if err == nil {
		r.send("result", result)
		return
	}

	maybeApplied := errors.Is(err, quorate.ErrUnknownOutcome)
	r.send("error", map[string]any{"reason": reasonOf(err), "message": err.Error(), "maybe_applied": maybeApplied})
}

// send writes one line. A single write keeps the lines of concurrent commands apart.
func (r request) send(name string, value any) {
	if err := json.NewEncoder(os.Stdout).Encode(map[string]any{"id": r.ID, name: value}); err != nil {
		log.Fatal(err)
	}
}

func reasonOf(err error) string {
	if _, ok := err.(unsupported); ok {
		return "unsupported"
	}
	if e, ok := errors.AsType[*quorate.Error](err); ok {
		return e.Reason
	}
	if errors.Is(err, quorate.ErrLockLost) {
		return "lock_lost"
	}
	return "untyped"
}

func seconds(count float64) time.Duration {
	return time.Duration(count * float64(time.Second))
}
