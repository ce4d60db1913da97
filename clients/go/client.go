package quorate

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// cleanUpWait is how long a caller waits for a clean-up. If that fails, the lease in question expires by itself.
const cleanUpWait = time.Second

// A Client is a connection to a cluster. It is safe for concurrent use.
type Client struct {
	config   Config
	members  memberList
	backoffs *backoffs
	renewer  *renewer
	uploads  uploads

	secret  *secret // nil if the client sends no token
	token   lazy[string]
	session lazy[*session]

	clusterID    atomic.Uint64 // configured, or from the first response; members of other clusters reject it
	revision     atomic.Uint64 // the highest in any response
	warnedAt     atomic.Int64  // an uptime
	largeValueAt atomic.Int64  // when a get last returned a large value

	closed context.Context
	stop   context.CancelCauseFunc

	mutex      sync.RWMutex // keeps goroutines from starting while Close waits for them
	isClosing  bool
	goroutines sync.WaitGroup
	cleanUps   sync.WaitGroup
	closeOnce  sync.Once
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

	config.Logger = cmp.Or(config.Logger, slog.Default())
	if config.lookUp == nil {
		config.lookUp = lookUp
	}
	c := &Client{config: config, secret: secret, backoffs: newBackoffs()}
	c.clusterID.Store(config.ClusterID)
	c.closed, c.stop = context.WithCancelCause(context.Background())

	c.renewer = newRenewer(c)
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
// Close cancels the contexts of the locks that are still held, but leaves those locks to expire, because their work
// may still be running. To hand a lock over at once, unlock it first.
func (c *Client) Close() error {
	c.closeOnce.Do(func() {
		c.mutex.Lock()
		c.isClosing = true
		c.mutex.Unlock()

		timeUp := time.AfterFunc(cleanUpWait, func() { c.stop(ErrClosed) })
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

// A cleanUp is a call that goes on without its caller, such as the release of a lock.
type cleanUp struct {
	done chan struct{}
	err  error // set before done is closed
}

// startCleanUp runs f in the background. Close gives it a moment to finish.
func (c *Client) startCleanUp(f func(context.Context) error) *cleanUp {
	c.mutex.RLock()
	defer c.mutex.RUnlock()

	task := &cleanUp{done: make(chan struct{})}
	if c.isClosing {
		task.err = errClosed()
		close(task.done)
		return task
	}

	c.cleanUps.Go(func() {
		task.err = f(context.Background())
		close(task.done)
	})
	return task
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
