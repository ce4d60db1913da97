// Package cluster has reads, watches, sessions and leader election on top of the generated stubs, as docs/api.md describes them.
package cluster

import (
	"cmp"
	"context"
	"errors"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	pb "example.com/worker/quorate/v1"
)

// A paused member gets calls until a ping fails, so each attempt needs a deadline.
const attemptTimeout = time.Second

const retryPause = 50 * time.Millisecond

// Cluster has several channels to all members. Each connects when it is first used.
type Cluster struct {
	Calls *grpc.ClientConn
	// Only renewals use this channel, so that each goes to the next member. Between other calls, they could all get the
	// same one.
	renewals *grpc.ClientConn
	// Only the leader passes this channel's health check.
	leader *grpc.ClientConn
	// This channel also uses members that have no quorum.
	noQuorum *grpc.ClientConn
}

// Connect dials the members that QUORATE_ENDPOINTS lists, or those of `quorate cluster start`.
func Connect() (*Cluster, error) {
	endpoints := cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403")

	var failure error
	open := func(configFile string) *grpc.ClientConn {
		channel, err := dial(endpoints, configFile)
		failure = cmp.Or(failure, err)
		return channel
	}

	c := &Cluster{
		Calls:    open("service_config.json"),
		renewals: open("service_config.json"),
		leader:   open("service_config_leader.json"),
		noQuorum: open("service_config_no_quorum.json"),
	}
	if failure != nil {
		return nil, failure
	}
	return c, nil
}

// Get reads a key at a consistency level. The default is linearizable.
func (c *Cluster) Get(ctx context.Context, key string, consistency *pb.Consistency) (*pb.RangeResponse, error) {
	read := func(ctx context.Context, request *pb.RangeRequest, options ...grpc.CallOption) (*pb.RangeResponse, error) {
		return pb.NewKvClient(c.channelFor(consistency)).Range(ctx, request, options...)
	}
	return repeat(ctx, read, &pb.RangeRequest{Query: &pb.RangeQuery{Keys: Key(key)}, Consistency: consistency})
}

func (c *Cluster) channelFor(consistency *pb.Consistency) *grpc.ClientConn {
	if consistency.GetRoute().GetRole() == pb.Route_LEADER {
		return c.leader
	}

	switch consistency.GetLevel() {
	case pb.Level_LEADER_LOCAL:
		return c.leader
	case pb.Level_LEASE, pb.Level_LEASE_OR_INDEX:
		if consistency.GetRoute() == nil && hasMember(c.leader) {
			return c.leader
		}
	case pb.Level_BOUNDED, pb.Level_SESSION, pb.Level_EVENTUAL:
		if !hasMember(c.Calls) {
			return c.noQuorum
		}
	}
	return c.Calls
}

// hasMember is false once all members have failed the channel's health check, or could not be reached.
func hasMember(channel *grpc.ClientConn) bool {
	return channel.GetState() != connectivity.TransientFailure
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
