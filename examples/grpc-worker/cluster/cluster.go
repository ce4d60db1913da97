// Package cluster has sessions and leader election on top of the generated stubs, as docs/api.md describes them.
package cluster

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // Without this, gRPC ignores the health check of the service config.
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	pb "example.com/worker/quorate/v1"
)

// A paused member neither answers nor fails its health check, so each attempt needs a deadline.
const attemptTimeout = time.Second

const retryPause = 50 * time.Millisecond

// By default, gRPC waits up to two minutes before it reconnects to a member that has been down. The next failure may
// come sooner.
var reconnection = grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: time.Second},
	MinConnectTimeout: 20 * time.Second,
}

//go:embed service_config.json
var serviceConfig string

// Cluster has two channels to all members.
type Cluster struct {
	Calls *grpc.ClientConn
	// Only renewals use this channel, so that each goes to the next member. Between other calls, they could all get the
	// same one.
	renewals *grpc.ClientConn
}

// Connect dials the members that QUORATE_ENDPOINTS lists, or those of `quorate cluster start`.
func Connect() (*Cluster, error) {
	endpoints := cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403")

	calls, err := dial(endpoints)
	if err != nil {
		return nil, err
	}
	renewals, err := dial(endpoints)
	if err != nil {
		return nil, err
	}
	return &Cluster{Calls: calls, renewals: renewals}, nil
}

func dial(endpoints string) (*grpc.ClientConn, error) {
	var members resolver.State
	for endpoint := range strings.SplitSeq(endpoints, ",") {
		members.Addresses = append(members.Addresses, resolver.Address{Addr: strings.TrimSpace(endpoint)})
	}
	list := manual.NewBuilderWithScheme("members")
	list.InitialState(members)

	return grpc.NewClient("members:///quorate",
		grpc.WithResolvers(list),
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithConnectParams(reconnection),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
}

// Get reads a key at a consistency level. The default is linearizable.
func (c *Cluster) Get(ctx context.Context, key string, consistency *pb.Consistency) (*pb.RangeResponse, error) {
	request := &pb.RangeRequest{Query: &pb.RangeQuery{Keys: Key(key)}, Consistency: consistency}
	return repeat(ctx, pb.NewKvClient(c.Calls).Range, request)
}

// Key selects a single key.
func Key(key string) *pb.Keys {
	return &pb.Keys{Of: &pb.Keys_Key{Key: []byte(key)}}
}

// repeat sends a request until it succeeds or is refused, or ctx ends. Applying the request twice must do no harm.
func repeat[Request, Response any](
	ctx context.Context,
	method func(context.Context, Request, ...grpc.CallOption) (Response, error),
	request Request,
) (Response, error) {
	for {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		response, err := method(attempt, request)
		cancel()
		if err == nil || !mayPass(err) {
			return response, err
		}

		select {
		case <-ctx.Done():
			return response, errors.Join(context.Cause(ctx), err)
		case <-time.After(retryPause):
		}
	}
}

// mayPass reports whether the same request may succeed on another member, or later.
func mayPass(err error) bool {
	if detail := detailOf(err); detail != nil {
		return detail.Retryable || detail.MaybeCommitted
	}
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded
}

// detailOf returns a member's explanation of an error, or nil if the error comes from gRPC itself.
func detailOf(err error) *pb.ErrorDetail {
	for _, detail := range status.Convert(err).Details() {
		if detail, ok := detail.(*pb.ErrorDetail); ok {
			return detail
		}
	}
	return nil
}
