package quorate

import (
	"context"
	"iter"
)

// Observe reports the current leader of an election, and then the new one after each change of the leader or its
// value. The zero Leader means that there is none. A leader that comes and goes quickly may be skipped.
//
// During an outage, the last leader that was reported may have died or lost its leadership. To learn of an outage, pass
// [WithContactReports].
//
// Unless you leave the loop, its last element is an error, such as that of ctx.
func (c *Client) Observe(ctx context.Context, name string, options ...WatchOption) iter.Seq2[Leader, error] {
	// Election.Observe sends nothing while the leader stays, so it could not be told from a paused member.
	return func(yield func(Leader, error) bool) {
		o := observer{client: c, name: name, reportsContact: collectWatchOptions(options).reportsContact}

		for last := (*Leader)(nil); ; {
			leader, err := o.next(ctx)
			if err != nil {
				yield(Leader{}, err)
				return
			}

			if (last == nil || leader != *last) && !yield(leader, nil) {
				return
			}
			last = &leader
		}
	}
}

// An observer reads the leader again after each change of the election's queue.
type observer struct {
	client         *Client
	name           string
	reportsContact bool

	isOutOfContact bool
	revision       int64 // that of the last read, or 0 if the next read is due at once
}

// next returns the leader once it may have changed.
func (o *observer) next(ctx context.Context) (leader Leader, err error) {
	if o.revision != 0 {
		if o.isOutOfContact, err = o.awaitChange(ctx); err != nil && !isOutsideHistory(err) {
			return Leader{}, err
		}

		o.revision = 0
		if o.isOutOfContact {
			return Leader{OutOfContact: true}, nil
		}
	}

	// The read waits through an outage too, so it must be interrupted once for the report.
	limited := ctx
	if o.reportsContact && !o.isOutOfContact {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, contactAgeMax)
		defer cancel()
	}

	leader, o.revision, err = o.client.leader(limited, o.name)
	o.isOutOfContact = err != nil && limited.Err() != nil && ctx.Err() == nil
	if o.isOutOfContact {
		return Leader{OutOfContact: true}, nil
	}
	return leader, err
}

// awaitChange waits until the queue has changed, or the contact is lost.
func (o *observer) awaitChange(ctx context.Context) (isOutOfContact bool, _ error) {
	prefix := o.name + "/"
	options := watchOptions{reportsContact: o.reportsContact}

	for response, err := range o.client.watch(ctx, withPrefix(prefix), prefix, o.revision+1, options) {
		return response.OutOfContact, err
	}
	return false, nil
}
