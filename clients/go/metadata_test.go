package quorate

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"

	"quorate.invalid/quorate/internal/pb"
)

func TestTheMembersSeeTheRequestID(t *testing.T) {
	ctx, client, key := begin(t)
	future := WithRevision(1 << 40)

	// The first two share a pipeline, and the others have streams of their own.
	for id, call := range map[string]func(context.Context) error{
		"get-1": func(ctx context.Context) error { return errorOf(client.Get(ctx, key, future)) },
		"get-2": func(ctx context.Context) error { return errorOf(client.Get(ctx, key, future)) },
		"list":  func(ctx context.Context) error { return errorOf(client.List(ctx, key, future)) },
		"txn":   func(ctx context.Context) error { return errorOf(client.Txn(ctx, Txn{Then: []Op{OpGet("")}})) },
	} {
		e, _ := errors.AsType[*Error](call(WithRequestID(ctx, id)))
		equal(t, e.RequestID, id)
	}

	for _, id := range []string{"a b", "é", "\n", strings.Repeat("x", 65)} {
		hasReason(t, errorOf(client.Put(WithRequestID(ctx, id), key, "")), ReasonInvalid)
	}
	must(client.Put(WithRequestID(ctx, strings.Repeat("x", 64)), key, ""))
}

func TestAnInterceptorSeesEachCallWithItsCallersContext(t *testing.T) {
	ctx, _, key := begin(t)
	type spanKey struct{}
	var seen sync.Map
	record := func(
		ctx context.Context, method string, request, response any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		seen.Store(method, ctx.Value(spanKey{}))
		return invoke(ctx, method, request, response, conn, options...)
	}

	config := must(ConfigFromEnv())
	config.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(record)}
	client := connectWith(t, config)

	ctx = context.WithValue(ctx, spanKey{}, "parent")
	must(client.Put(ctx, key, "1"))
	must(client.Update(ctx, key, increment))
	must(client.Delete(ctx, key))

	for _, method := range []string{"Put", "Range", "Txn", "Delete"} {
		parent, _ := seen.Load("/quorate.v1.Kv/" + method)
		equal(t, parent, "parent")
	}
}

func TestEveryReasonOfTheProtocolHasAConstant(t *testing.T) {
	t.Parallel()
	constants := string(must(os.ReadFile("reason.go")))

	for number := range pb.Reason_name {
		switch reason := pb.Reason(number); reason {
		case pb.Reason_REASON_UNSPECIFIED, pb.Reason_MEMBER_NOT_FOUND, pb.Reason_KEY_NOT_FOUND:
			// No call of this module fails with these.
		default:
			if name := fromDetail(&pb.ErrorDetail{Reason: reason}, "").Reason; !strings.Contains(constants, `"`+name+`"`) {
				t.Errorf("%s has no constant", name)
			}
		}
	}
}
