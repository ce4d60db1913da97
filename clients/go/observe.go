package quorate

import (
	"context"
	"iter"
	"math/rand/v2"
	"slices"
	"time"
)

// observerPollInterval is the least time between two reads of an observer whose watch was refused.
const observerPollInterval = time.Second

// Observe reports the current leader of an election, and then the new one after each change of the leader or its
// value. The zero Leader means that there is none. A leader that comes and goes quickly may be skipped.
//
// During an outage, the last leader that was reported may have died or lost its leadership. To learn of an outage, pass
// [WithContactReports]. If no member has room for the observer's watch, it logs a warning, and reads the leader every few
// seconds instead.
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

// An observer reads the leader again after each change that can affect it.
type observer struct {
	client         *Client
	name           string
	reportsContact bool

	isOutOfContact bool
	isRefused      bool   // whether the members had no room for its last watch
	revision       int64  // that of the last read, or 0 if the next read is due at once
	leaderKey      string // what that read has found, or "" if there was no leader
}

// next returns the leader once it may have changed.
func (o *observer) next(ctx context.Context) (_ Leader, err error) {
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

	found, revision, err := o.client.leader(limited, o.name)
	o.revision, o.leaderKey = revision, found.Key
	o.isOutOfContact = err != nil && limited.Err() != nil && ctx.Err() == nil
	if o.isOutOfContact {
		return Leader{OutOfContact: true}, nil
	}
	return leaderOf(found), err
}

// awaitChange waits until the leader may have changed, or the contact is lost. Without a watch, it only pauses.
func (o *observer) awaitChange(ctx context.Context) (isOutOfContact bool, err error) {
	wasRefused := o.isRefused
	isOutOfContact, err = o.watch(ctx)
	if o.isRefused = failedWith(err, ReasonOverloaded) && ctx.Err() == nil; !o.isRefused {
		return isOutOfContact, err
	}

	if !wasRefused {
		o.client.config.Logger.Warn("quorate: cannot watch an election: polling instead", "election", o.name, "error", err)
	}
	sleep(ctx, observerPollInterval+rand.N(observerPollInterval))
	return false, nil
}

// watch follows only the leader's key, because no candidate can overtake it. Without a leader, it waits for a candidate.
func (o *observer) watch(ctx context.Context) (isOutOfContact bool, _ error) {
	keys, firstKey := oneKey(o.leaderKey), o.leaderKey
	if o.leaderKey == "" {
		keys, firstKey = withPrefix(o.name+"/"), o.name+"/"
	}
	canLead := func(event Event) bool {
		return event.Key == o.leaderKey || !event.Deleted && mayBeEntry(o.name, event.Key)
	}

	for response, err := range o.client.watch(ctx, keys, firstKey, o.revision+1, watchOptions{reportsContact: o.reportsContact}) {
		if err != nil || response.OutOfContact || slices.ContainsFunc(response.Events, canLead) {
			return response.OutOfContact, err
		}
	}
	return false, nil
}
