package quorate

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// A Client is a connection to a cluster. It is safe for concurrent use.
type Client struct {
	config   Config
	members  memberList
	backoffs *backoffs
	watches  *watchHub
	renewer  *renewer
	sampler  *sampler
	uploads  uploads
	survey   survey
	updates  turns
	queues   localQueues

	secret  *secret // nil if the client sends no token
	token   lazy[string]
	session lazy[*session]

	clusterID    atomic.Uint64 // configured, or from the first response; members of other clusters reject it
	revision     atomic.Uint64 // the highest in any response
	warnedAt     atomic.Int64  // an uptime
	largeValueAt atomic.Int64  // when a get last returned a large value

	contactCheckedAt atomic.Int64 // when the client last began to look for members that are cut off

	closing      context.Context // ends when Close begins
	beginClosing context.CancelCauseFunc
	closed       context.Context // ends once the clean-ups have had their time
	stop         context.CancelCauseFunc

	mutex      sync.RWMutex // keeps goroutines from starting while Close waits for them
	goroutines sync.WaitGroup
	cleanUps   sync.WaitGroup
	closeOnce  sync.Once
	closeWait  time.Duration // how long Close waits for the cluster
}

// New returns a client. It connects in the background, so it succeeds even while the cluster is down.
func New(config Config) (*Client, error) {
	if err := config.check(); err != nil {
		return nil, err
	}
	secret, err := secretOf(config)
	if err != nil {
		return nil, err
	}

	config.DialOptions = slices.Clone(config.DialOptions)
	config.Logger = cmp.Or(config.Logger, slog.Default())
	if config.lookUp == nil {
		config.lookUp = lookUp
	}
	c := &Client{config: config, secret: secret, backoffs: newBackoffs(), closeWait: cleanUpWait}
	c.updates.byKey = map[string]*turn{}
	c.clusterID.Store(config.ClusterID)
	c.closing, c.beginClosing = context.WithCancelCause(context.Background())
	c.closed, c.stop = context.WithCancelCause(context.Background())

	c.renewer, c.watches, c.sampler = newRenewer(c), newWatchHub(c), newSampler(c)
	c.spawn(c.watches.run)
	c.spawn(c.renewer.run)

	if err := c.connect(); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// ClusterID returns the id of the client's cluster, or 0 if none was configured and no member has responded yet. Store
// it with a revision, and pass it as [Config.ClusterID] to the client that resumes there.
func (c *Client) ClusterID() uint64 {
	return c.clusterID.Load()
}

// Close ends all calls and watches with [ErrClosed], and stops the client's goroutines. It waits for the cluster
// for at most a second, and always returns nil.
//
// Close cancels the contexts of the locks and leases that are still held, but leaves those to expire, because their work
// may still be running. To hand a lock over at once, unlock it first. Waiters leave their queues, and registered keys
// are deleted.
func (c *Client) Close() error {
	c.closeOnce.Do(func() {
		c.mutex.Lock()
		c.beginClosing(ErrClosed)
		c.mutex.Unlock()

		timeUp := time.AfterFunc(c.closeWait, func() { c.stop(ErrClosed) })
		defer timeUp.Stop()

		// The clean-ups need the session, so it is closed after them.
		c.cleanUps.Wait()
		c.closeSession()

		c.mutex.Lock()
		c.stop(ErrClosed)
		c.mutex.Unlock()

		c.goroutines.Wait()
	})
	return nil
}

// spawn runs f in a goroutine that Close waits for. It returns false instead if the client is closed.
func (c *Client) spawn(f func()) bool {
	c.mutex.RLock()
	defer c.mutex.RUnlock()

	if c.closed.Err() != nil {
		return false
	}
	c.goroutines.Go(f)
	return true
}

// learn records what a response says about the cluster.
func (c *Client) learn(header *pb.Header) {
	c.clusterID.CompareAndSwap(0, header.GetClusterId())

	for {
		seen := c.revision.Load()
		if header.GetRevision() <= seen || c.revision.CompareAndSwap(seen, header.GetRevision()) {
			return
		}
	}
}
