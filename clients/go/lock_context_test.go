package quorate

import (
	"context"
	"fmt"
	"testing"
	"time"
)

func TestAJoinedContextEndsWithEachParentAfterAPause(t *testing.T) {
	type valueKey struct{}
	derivations := map[string]func(context.Context) (context.Context, context.CancelFunc){
		"directly": func(ctx context.Context) (context.Context, context.CancelFunc) { return ctx, func() {} },
		"with a value and a timeout": func(ctx context.Context) (context.Context, context.CancelFunc) {
			return context.WithTimeout(context.WithValue(ctx, valueKey{}, 0), time.Hour)
		},
	}

	for how, derive := range derivations {
		for lost, cause := range []error{ErrLockLost, ErrLockLost, ErrLeaseLost} {
			t.Run(fmt.Sprint(how, " ", lost), func(t *testing.T) {
				ctx, client, name := begin(t)
				leadership := must(client.Campaign(ctx, name+"election", "", lasting))
				lock, kept := must(client.Lock(ctx, name+"lock", lasting)), must(client.Lease(ctx, time.Hour))

				work := leadership.Context()
				for _, join := range []func(context.Context) (context.Context, context.CancelFunc){lock.Join, kept.Join} {
					derived, cancel := derive(work)
					defer cancel()
					work, cancel = join(derived)
					defer cancel()
				}
				is(t, work.Err(), nil)

				expire([]*lease{leadership.lease, lock.lease, kept.lease}[lost])
				is(t, context.Cause(work), cause)
			})
		}
	}
}

func TestAJoinedContextOutlivesALockThatItWasDetachedFrom(t *testing.T) {
	ctx, client, name := begin(t)
	outer, inner := must(client.Lock(ctx, name+"outer", lasting)), must(client.Lock(ctx, name+"inner", lasting))
	work, stop := inner.Join(context.WithoutCancel(outer.Context()))
	defer stop()

	expire(outer.lease)
	is(t, work.Err(), nil)
}
