// Lets `quorate torture --client` test the worker's sessions and elections (docs/torture-client.md).
//
// After `make grpc-worker`, build it with `go build -C examples/grpc-worker -o ../../target/grpc-client ./torture`.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"time"

	"example.com/worker/cluster"
	pb "example.com/worker/quorate/v1"
)

const (
	timeout = 5 * time.Second
	// The time to live of a session that only writes.
	writerTTL = 30 * time.Second
)

type request struct {
	ID                            int
	TTL, Wait                     float64
	F, Key, Value, Old, New, Lock string
}

type answer = map[string]any

// client has one session at a time.
type client struct {
	members    *cluster.Cluster
	session    *cluster.Session
	leadership *cluster.Leadership
}

func (c *client) run(r request) (answer, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	switch r.F {
	case "read":
		return c.read(ctx, r.Key)
	case "write":
		_, err := c.write(ctx, cluster.Put(r.Key, r.Value))
		return answer{}, err
	case "cas":
		swap := cluster.Put(r.Key, r.New)
		swap.Compares = []*pb.Compare{{Keys: cluster.Key(r.Key), Target: &pb.Compare_Value{Value: []byte(r.Old)}}}
		response, err := c.write(ctx, swap)
		return answer{"swapped": response.GetResult().GetSucceeded()}, err
	case "acquire":
		return c.acquire(r)
	case "held":
		return answer{"held": c.leadership.Held()}, nil
	case "guarded":
		err := c.leadership.Put(ctx, r.Key, r.Value)
		if errors.Is(err, cluster.ErrDeposed) {
			return answer{"done": false}, nil
		}
		return answer{"done": true}, err
	case "release":
		c.session.Close()
	}
	return answer{}, nil
}

func (c *client) read(ctx context.Context, key string) (answer, error) {
	response, err := c.members.Get(ctx, key, nil)
	if len(response.GetKvs()) == 0 {
		return answer{"value": nil}, err
	}
	return answer{"value": string(response.Kvs[0].Value)}, nil
}

func (c *client) write(ctx context.Context, txn *pb.Txn) (*pb.TxnResponse, error) {
	if c.session == nil || !c.session.Alive() {
		session, err := c.members.OpenSession(ctx, writerTTL)
		if err != nil {
			return nil, err
		}
		c.session = session
	}
	return c.session.Txn(ctx, txn)
}

func (c *client) acquire(r request) (answer, error) {
	ctx, cancel := context.WithTimeout(context.Background(), seconds(r.Wait))
	defer cancel()

	session, err := c.members.OpenSession(ctx, seconds(r.TTL))
	if err != nil {
		return nil, err
	}
	leadership, err := session.Campaign(ctx, r.Lock, "")
	if err != nil {
		session.Close()
		return nil, err
	}

	c.session, c.leadership = session, leadership
	return answer{"token": leadership.Guard.FencingToken}, nil
}

func seconds(count float64) time.Duration {
	return time.Duration(count * float64(time.Second))
}

func main() {
	members, err := cluster.Connect()
	if err != nil {
		log.Fatal(err)
	}

	c := client{members: members}
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for r := (request{}); input.Decode(&r) == nil; r = (request{}) {
		result, err := c.run(r)
		if err == nil {
			result["outcome"] = "ok"
		} else {
			result = answer{"outcome": "info", "error": err.Error()}
		}

		result["id"] = r.ID
		if err := output.Encode(result); err != nil {
			log.Fatal(err)
		}
	}
}
