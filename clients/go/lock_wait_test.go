package quorate

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"quorate.invalid/quorate/internal/pb"
)

// A readCounter counts a client's reads of ranges and leaders, and the keys that they return.
type readCounter struct {
	reads, keys atomic.Int64
}

func connectAndCount(t *testing.T) (*Client, *readCounter) {
	counter := &readCounter{}
	count := func(
		ctx context.Context, method string, request, response any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		err := invoke(ctx, method, request, response, conn, options...)
		switch found := response.(type) {
		case *pb.RangeResponse:
			counter.reads.Add(1)
			counter.keys.Add(int64(len(found.GetKvs())))
		case *pb.LeaderResponse, *pb.LockInspectResponse:
			counter.reads.Add(1)
		}
		return err
	}

	// With one endpoint, a slow read is not sent to a second member.
	options := []grpc.DialOption{grpc.WithChainUnaryInterceptor(count)}
	return connectWith(t, Config{Endpoints: shared.Endpoints[:1], DialOptions: options}), counter
}

func countSubscriptions(client *Client) int {
	client.watches.mutex.Lock()
	defer client.watches.mutex.Unlock()
	return len(client.watches.all)
}

// countCountdowns returns how many of the client's waiters wait for a number of deletions.
func countCountdowns(client *Client, name string) int {
	client.queues.mutex.Lock()
	defer client.queues.mutex.Unlock()

	q := client.queues.byName[name]
	if q == nil {
		return 0
	}
	q.deletions.mutex.Lock()
	defer q.deletions.mutex.Unlock()
	return len(q.deletions.countdowns)
}

func TestAReleaseWakesOneWaiterAndAllShareAWatch(t *testing.T) {
	ctx, direct, name := begin(t)
	client, counter := connectAndCount(t)
	const permits, waiters = 100, 12
	holders := fillQueue(ctx, direct, name, "p100", permits)

	waiting, giveUp := context.WithCancel(ctx)
	var callers sync.WaitGroup
	granted := make(chan *Lock, waiters)
	for count := range waiters {
		callers.Go(func() {
			if lock, err := client.Lock(waiting, name, WithPermits(permits), lasting); err == nil {
				granted <- lock
			}
		})
		eventually(t, "the caller waits", func() bool { return countCountdowns(client, name) == count+1 })
	}
	eventually(t, "each waiter has one watch of its own", func() bool { return countSubscriptions(client) == waiters+1 })

	// Only the first waiter has read the whole queue.
	equal(t, counter.keys.Load(), waiters*nearestSharedKeys+permits+1)

	must(direct.Delete(ctx, holders[permits/2]))
	lock := <-granted
	equal(t, counter.keys.Load() < (waiters+2)*nearestSharedKeys+permits, true)
	equal(t, countCountdowns(client, name), waiters-1)

	giveUp()
	callers.Wait()
	is(t, lock.Unlock(ctx), nil)
	eventually(t, "nothing is left of the callers", func() bool {
		client.queues.mutex.Lock()
		defer client.queues.mutex.Unlock()
		return len(client.queues.byName) == 0 && countSubscriptions(client) == 0
	})
}

func TestAWaiterMissesNoDeletionBeforeTheSharedWatchBegan(t *testing.T) {
	ctx, client, name := begin(t)
	holders := fillQueue(ctx, client, name, "p2", 2)
	first, second := joinQueue(ctx, client, name, '2').newWaiter(), joinQueue(ctx, client, name, '2').newWaiter()

	before := must(first.findPosition(ctx))
	must(client.Delete(ctx, holders[0]))
	defer second.queue.deletions.countDown(must(second.findPosition(ctx)), make(chan struct{}, 1)).close()

	is(t, first.awaitChange(within(t, patience/2), before), nil)
}

func TestAnObserverReadsOnlyWhenTheLeaderCanHaveChanged(t *testing.T) {
	ctx, direct, name := begin(t)
	client, counter := connectAndCount(t)
	next := pull(t, client.Observe(ctx, name))
	equal(t, must(next()), Leader{})

	must(direct.Put(ctx, name+"/settings", ""))
	must(direct.Lock(ctx, name+"/child", lasting))
	elected := inBackground(next)
	eventually(t, "the observer watches", func() bool { return countSubscriptions(client) == 1 })
	leader := must(direct.Campaign(ctx, name, "a", lasting))
	equal(t, must(elected()).Value, "a")

	proclaimed := inBackground(next)
	for range 3 {
		must(direct.Delete(ctx, joinQueue(ctx, direct, name, 'x').guard.Key))
	}
	is(t, leader.Proclaim(ctx, "b"), nil)
	equal(t, must(proclaimed()).Value, "b")
	equal(t, counter.reads.Load(), 3)
}

func TestLongWaitersAndObserversPollWhileWatchesAreFull(t *testing.T) {
	t.Parallel()
	const watchesMax = 8
	cluster, ctx := startCluster(t, fmt.Sprint("QUORATE_WATCHES_MAX=", watchesMax), "QUORATE_ELECTION_TIMEOUT_MAX=3s"), within(t, testTime)
	direct, hog := connect(t, cluster.Endpoints...), connect(t, cluster.Endpoints[0])
	lines := make(logLines, 100)
	client := connectWith(t, Config{Endpoints: cluster.Endpoints[:1], Logger: slog.New(slog.NewTextHandler(lines, nil))})

	start := must(direct.Put(ctx, "hogged", "")).Revision
	for range watchesMax {
		must(pull(t, hog.Watch(ctx, "hogged", start))())
	}

	leader := joinQueue(ctx, direct, "election", 'x')
	permits := fillQueue(ctx, direct, "pool", "p2", 2)
	leaders := pull(t, client.Observe(ctx, "election", WithContactReports()))
	must(leaders())

	candidate, permit := joinQueue(ctx, client, "election", 'x'), joinQueue(ctx, client, "pool", '2')
	broken, last := joinQueue(ctx, client, "pool", '2'), joinQueue(ctx, client, "election", 'x')
	turns := map[string]func() (uint64, error){}
	for _, e := range []entry{candidate, permit, broken, last} {
		turns[e.guard.Key] = inBackground(func() (uint64, error) { return e.awaitTurn(ctx) })
	}
	nextLeader := inBackground(leaders)
	for warnings := 0; warnings < len(turns)+1; {
		if strings.Contains(<-lines, "polling instead") {
			warnings++
		}
	}

	must(direct.Delete(ctx, broken.guard.Key))
	is(t, errorOf(turns[broken.guard.Key]()), ErrLockLost)
	must(direct.Delete(ctx, permits[1]))
	must(turns[permit.guard.Key]())
	must(direct.Delete(ctx, leader.guard.Key))
	must(turns[candidate.guard.Key]())
	equal(t, must(nextLeader()).Token, candidate.guard.Token)

	hog.Close()
	eventually(t, "the last waiter watches again", func() bool { return countSubscriptions(client) == 2 })
	must(direct.Delete(ctx, candidate.guard.Key))
	must(turns[last.guard.Key]())
}
