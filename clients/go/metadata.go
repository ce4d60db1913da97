package quorate

import (
	"context"
	"fmt"
	"strconv"

	"google.golang.org/grpc/metadata"
)

const (
	requestIDField    = "x-request-id"
	requestIDBytesMax = 64
)

type requestIDKey struct{}

// WithRequestID returns a context whose calls have this id in the members' logs and traces, and in [Error.RequestID].
// An id has up to 64 printable ASCII characters without spaces, and calls with any other fail with [ReasonInvalid].
// With an empty id, the members choose one for each request, as they do by default.
func WithRequestID(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, requestIDKey{}, id)
}

func requestIDOf(ctx context.Context) string {
	id, _ := ctx.Value(requestIDKey{}).(string)
	return id
}

// withMetadata returns the context for one attempt, and the token in it. It replaces the caller's metadata, which may hold
// credentials for another service.
func (c *Client) withMetadata(ctx context.Context, lane lane) (_ context.Context, token string, err error) {
	fields := metadata.MD{}
	if id := c.clusterID.Load(); id != 0 {
		fields.Set("x-quorate-cluster-id", strconv.FormatUint(id, 10))
	}

	if id := requestIDOf(ctx); id != "" {
		if len(id) > requestIDBytesMax || !isPrintable(id) {
			message := "the request id is %q, but must be at most %d printable ASCII characters without spaces"
			return nil, "", errInvalid(fmt.Sprintf(message, id, requestIDBytesMax))
		}
		fields.Set(requestIDField, id)
	}

	if c.secret != nil && lane != loginLane {
		if token, err = c.token.get(ctx, c, c.newToken); err != nil {
			return nil, "", err
		}
		fields.Set("authorization", "Bearer "+token)
	}
	return metadata.NewOutgoingContext(ctx, fields), token, nil
}

// isPrintable reports whether text can be sent as metadata, and contains no spaces.
func isPrintable(text string) bool {
	for _, r := range text {
		if r <= ' ' || r > '~' {
			return false
		}
	}
	return true
}
