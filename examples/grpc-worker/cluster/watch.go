package cluster

import (
	"context"
	"errors"
	"strconv"
	"time"

	"google.golang.org/grpc/metadata"

	pb "example.com/worker/quorate/v1"
)

// Progress reports keep a quiet watch ahead of compaction, so that it can resume.
const progressInterval = 5 * time.Second

var errMemberUnfit = errors.New("the member cannot serve the watch")

type watcher struct {
	key     string
	next    uint64 // the first revision that has not been handled
	onEvent func(*pb.Event)
}

// Watch calls onEvent once for each change of a key after the response with this header, until ctx ends. If its member
// fails or is cut off, it resumes at another.
func (c *Cluster) Watch(ctx context.Context, key string, after *pb.Header, onEvent func(*pb.Event)) error {
	// The revisions of a rebuilt cluster would mean something else.
	ctx = metadata.AppendToOutgoingContext(ctx, "x-quorate-cluster-id", strconv.FormatUint(after.ClusterId, 10))

	w := watcher{key: key, next: after.Revision + 1, onEvent: onEvent}
	for ctx.Err() == nil {
		err := w.follow(ctx, pb.NewWatchClient(c.Calls))
		if !errors.Is(err, errMemberUnfit) && !mayPass(err) {
			return err
		}
		time.Sleep(retryPause)
	}
	return context.Cause(ctx)
}

// follow watches at one member.
func (w *watcher) follow(ctx context.Context, client pb.WatchClient) error {
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()

	stream, err := client.Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreate{Keys: Key(w.key), StartRevision: w.next, ProgressIntervalMs: uint64(progressInterval.Milliseconds())}
	// If this fails, Recv returns the cause.
	_ = stream.Send(&pb.WatchRequest{Request: &pb.WatchRequest_Create{Create: create}})

	for {
		response, err := stream.Recv()
		switch {
		case err != nil:
			return err
		case response.OutOfTouch || response.Cancel.GetRetryable():
			return errMemberUnfit
		case response.Canceled:
			return errors.New(response.CancelMessage)
		}

		for _, event := range response.Events {
			w.onEvent(event)
		}
		w.next = max(w.next, response.Header.Revision+1)
	}
}
