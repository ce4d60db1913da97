package quorate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// modeOptions has an option for each letter: exclusive, shared, or a number of permits.
var modeOptions = map[rune][]LockOption{'x': nil, 's': {WithShared()}, '1': {WithPermits(1)}, '2': {WithPermits(2)}, '3': {WithPermits(3)}}

// joinQueue writes an entry as Lock does, without waiting for its turn.
func joinQueue(ctx context.Context, client *Client, name string, letter rune) entry {
	var o lockOptions
	for _, option := range modeOptions[letter] {
		option(&o)
	}

	e := entry{lease: must(client.Lease(ctx, time.Minute)).lease, name: name, mode: must(o.mode())}
	e.guard.Key = e.mode.entryKey(name, e.lease.id)
	e.guard.Token = must(client.Put(ctx, e.guard.Key, "", WithLease(e.lease.id))).Revision
	return e
}

func positionOf(ctx context.Context, e entry) position {
	return must(e.newWaiter().findPosition(ctx))
}

// fillQueue writes this many entries of other clients, whose keys end with suffix. It returns their keys.
func fillQueue(ctx context.Context, client *Client, name, suffix string, count int) (keys []string) {
	var others Txn
	for range count {
		keys = append(keys, fmt.Sprintf("%s/%016x%s", name, newLeaseID(), suffix))
		others.Then = append(others.Then, OpPut(keys[len(keys)-1], ""))
	}
	must(client.Txn(ctx, others))
	return keys
}

func TestTheClientAndTheMembersAgreeOnWhoHolds(t *testing.T) {
	ctx, client, prefix := begin(t)
	var queues sync.WaitGroup
	defer queues.Wait()

	for _, modes := range []string{"xxs2", "ssxs", "ss2s", "2222", "22s2", "2x2", "1212", "21", "13", "313", "323", "233", "3331"} {
		queues.Go(func() {
			name := prefix + modes
			var entries []entry
			for _, letter := range modes {
				entries = append(entries, joinQueue(ctx, client, name, letter))
			}

			queue := must(client.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.LockInspectResponse, error) {
				return pb.NewLockClient(m).Inspect(ctx, &pb.LockInspectRequest{Name: []byte(name)})
			}))
			for index, e := range entries {
				p := positionOf(ctx, e)
				if queue.GetEntries()[index].GetHolds() != p.holds() || must(e.askForBlocker(ctx)) != p.blocker {
					t.Errorf("entry %d of %s has the blocker %+v", index, modes, p.blocker)
				}
			}
		})
	}
}

// fits is the model of a semaphore: a permit holds if it and every entry ahead allow that many holders.
func fits(mode lockMode, ahead []queued) bool {
	isFull := func(other queued) bool { return other.mode.permits <= len(ahead) }
	return mode.permits > len(ahead) && !slices.ContainsFunc(ahead, isFull)
}

func TestEverySmallSemaphoreFollowsTheModel(t *testing.T) {
	var extend func(ahead []queued)
	extend = func(ahead []queued) {
		for permits := 1; permits <= 4; permits++ {
			mode := lockMode{pb.LockMode_PERMITS, permits}
			if blocker := mode.blocker(ahead); fits(mode, ahead) != (blocker.deletions == 0) {
				t.Fatalf("%v behind %v has the blocker %v", mode, ahead, blocker)
			}
			if !slices.ContainsFunc(ahead, func(other queued) bool { return other.mode != mode }) {
				equal(t, mode.blockerBehind(len(ahead)), mode.blocker(ahead))
			}

			// However little a waiter has read, it cannot get its turn with fewer deletions than it waits for.
			for deleted := range 1 << len(ahead) {
				var left []queued
				for index, other := range ahead {
					if deleted&(1<<index) == 0 {
						left = append(left, other)
					}
				}

				for read := range len(ahead) + 1 {
					if blocker := mode.blocker(ahead[:read]); fits(mode, left) && len(ahead)-len(left) < blocker.deletions {
						t.Fatalf("%v behind %v waits for %v, but fits behind %v", mode, ahead[:read], blocker, left)
					}
				}
			}

			if len(ahead) < 5 {
				decoded, _ := decodeEntry("l", mode.entryKey("l", uint64(len(ahead))))
				equal(t, decoded, mode)
				extend(append([]queued{{mode: mode}}, ahead...))
			}
		}
	}
	extend(nil)
}

func TestAWaiterSeesALowerNumberBeyondWhatItReads(t *testing.T) {
	ctx, client, name := begin(t)
	lowest := joinQueue(ctx, client, name, '1')

	var others Txn
	for i := range nearestSharedKeys + 3 {
		others.Then = append(others.Then, OpPut(fmt.Sprintf("%s/data-%d", name, i), ""))
	}
	must(client.Txn(ctx, others))
	last := joinQueue(ctx, client, name, '3')
	equal(t, positionOf(ctx, last).blocker, blocker{deletions: 1})

	must(client.Delete(ctx, lowest.guard.Key))
	must(last.awaitTurn(ctx))
}

// The client's earlier entries let a waiter skip most of the queue, but only where that is known to be uniform.
func TestAWaiterAccountsForTheEntriesAheadOfTheClientsOwn(t *testing.T) {
	ctx, client, prefix := begin(t)
	const others = nearestSharedKeys + 6

	for _, row := range []struct {
		first, rest string
		letter      rune
		want        blocker // of the second of two entries behind them; a key stands for that of the first
	}{
		{"s", "s", 's', blocker{}},
		{"x", "s", 's', blocker{key: "first"}},
		{"p3", "s", 's', blocker{key: "first"}},
		{"p3", "p3", '3', blocker{deletions: others}},
		{"s", "p3", '3', blocker{key: "first"}},
	} {
		name := prefix + row.first + row.rest
		if first := fillQueue(ctx, client, name, row.first, 1); row.want.key != "" {
			row.want.key = first[0]
		}
		fillQueue(ctx, client, name, row.rest, others)

		positionOf(ctx, joinQueue(ctx, client, name, row.letter))
		equal(t, positionOf(ctx, joinQueue(ctx, client, name, row.letter)).blocker, row.want)
	}
}

func TestALowerNumberFarAheadBindsAllLaterCallers(t *testing.T) {
	ctx, client, name := begin(t)
	lowest := fillQueue(ctx, client, name, fmt.Sprint("p", nearestSharedKeys+4), 1)[0]
	fillQueue(ctx, client, name, "p1000", nearestSharedKeys+2)

	lock := func() (*Lock, error) { return client.Lock(ctx, name, WithPermits(1000), lasting) }
	must(lock())
	waiter := inBackground(lock)
	eventually(t, "the second caller waits", func() bool { return countCountdowns(client, name) == 1 })

	must(client.Delete(ctx, lowest))
	must(waiter())
}

func TestTryLockInEveryPairOfModes(t *testing.T) {
	ctx, client, prefix := begin(t)
	for held, heldOptions := range modeOptions {
		name := prefix + string(held)
		must(client.TryLock(ctx, name, append(heldOptions, lasting)...))
		for asked, options := range modeOptions {
			second, err := client.TryLock(ctx, name, append(options, lasting)...)
			if slices.Contains([]string{"ss", "22", "23", "32", "33"}, string(held)+string(asked)) {
				is(t, must(second, err).Unlock(ctx), nil)
			} else {
				is(t, err, ErrLocked)
			}
		}
		waitForQueue(t, client, name, 1)
	}
}

func TestASemaphoreNeverHasMoreHoldersThanPermits(t *testing.T) {
	ctx, client, name := begin(t)
	var holders atomic.Int64
	var callers sync.WaitGroup

	// The first holders stay until the queue is longer than what a waiter reads at first.
	const count = nearestSharedKeys + 8
	isFull := make(chan struct{})
	for range count {
		callers.Go(func() {
			permit := must(client.Lock(ctx, name, WithPermits(3), WithLockTTL(time.Minute)))
			if holders.Add(1) > 3 {
				t.Error("the semaphore has too many holders")
			}
			<-isFull
			holders.Add(-1)
			must(0, permit.Unlock(ctx))
		})
	}

	waitForQueue(t, client, name, count)
	eventually(t, "all permits are taken", func() bool { return holders.Load() == 3 })
	close(isFull)
	callers.Wait()
}

func TestAWaiterGetsThePermitOfAnyHolder(t *testing.T) {
	ctx, client, name := begin(t)
	lock := func() (*Lock, error) { return client.Lock(ctx, name, WithPermits(2), lasting) }
	oldest, newest := must(lock()), must(lock())

	// The oldest holder stays, while the other permit passes down the queue.
	var waiters []func() (*Lock, error)
	for i := range 3 {
		waiters = append(waiters, inBackground(lock))
		waitForQueue(t, client, name, 3+i)
	}
	for _, waiter := range waiters {
		is(t, newest.Unlock(ctx), nil)
		is(t, errorOf(client.Put(ctx, name, "", WithGuard(newest.Guard()))), ErrLockLost)
		newest = must(waiter())
	}

	last := inBackground(lock)
	waitForQueue(t, client, name, 3)
	is(t, oldest.Unlock(ctx), nil)
	must(client.Put(ctx, name, "", WithGuard(must(last()).Guard())))
}

func TestASharedCallerSeesAHolderBeyondWhatItReads(t *testing.T) {
	ctx, client, prefix := begin(t)
	kept := must(client.Lease(ctx, time.Minute))

	for index, holder := range []string{fmt.Sprintf("%016xx", kept.ID()), fmt.Sprintf("%x", kept.ID())} { // ours, and etcd's
		name := fmt.Sprint(prefix, index)
		must(client.Put(ctx, name+"/"+holder, "", WithLease(kept.ID())))
		equal(t, positionOf(ctx, joinQueue(ctx, client, name, 's')).key, name+"/"+holder)

		fillQueue(ctx, client, name, "s", nearestSharedKeys)
		last := joinQueue(ctx, client, name, 's')
		equal(t, positionOf(ctx, last).key, name+"/"+holder)

		must(client.Delete(ctx, name+"/"+holder))
		must(last.awaitTurn(ctx))
	}
}

func TestModesAreSharedWithTheCommandLine(t *testing.T) {
	for flag, option := range map[string]LockOption{"--shared": WithShared(), "--permits=2": WithPermits(2)} {
		t.Run(flag, func(t *testing.T) {
			ctx, client, name := begin(t)
			first := must(client.Lock(ctx, name, option, lasting))

			// The command holds the lock beside the first holder, until its input is closed.
			command := shared.Command("lock", flag, "--ttl=1h", name, "--", "sh", "-c", "echo; cat")
			input, output := must(command.StdinPipe()), must(command.StdoutPipe())
			must(0, command.Start())
			defer command.Wait()
			defer input.Close()
			must(output.Read(make([]byte, 1)))

			third, err := client.TryLock(ctx, name, option, lasting)
			equal(t, errors.Is(err, ErrLocked), strings.Contains(flag, "permits"))
			if err == nil {
				is(t, third.Unlock(ctx), nil)
			}

			is(t, first.Unlock(ctx), nil)
			is(t, must(client.Lock(ctx, name, option, lasting)).Unlock(ctx), nil)
			is(t, errorOf(client.TryLock(ctx, name)), ErrLocked)
			input.Close()
			must(client.Lock(ctx, name))
		})
	}
}

func TestBadModesAreRejected(t *testing.T) {
	ctx, client, name := begin(t)
	for _, options := range [][]LockOption{
		{WithPermits(0)}, {WithPermits(-1)}, {WithPermits(permitsMax + 1)}, {WithShared(), WithPermits(2)},
	} {
		hasReason(t, errorOf(client.Lock(ctx, name, options...)), ReasonInvalid)
	}
	hasReason(t, errorOf(client.Campaign(ctx, name, "", WithShared())), ReasonInvalid)
	hasReason(t, client.Elect(ctx, name, "", nil, WithPermits(2)), ReasonInvalid)
}
