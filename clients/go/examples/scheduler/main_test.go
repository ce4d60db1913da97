package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate.invalid/quorate"
	"quorate.invalid/quorate/internal/testcluster"
)

// With this variable, the test's program is the scheduler.
const schedulerVariable = "RUN_AS_SCHEDULER"

// batchJobs is how many jobs are queued for each step of a test.
const batchJobs = 12

func TestMain(m *testing.M) {
	if os.Getenv(schedulerVariable) != "" {
		main()
		return
	}
	m.Run()
}

// A trial runs schedulers on five members.
type trial struct {
	*testing.T
	ctx       context.Context
	cluster   *testcluster.Cluster
	client    *quorate.Client
	processes map[string]*exec.Cmd
	started   int
	queued    int
}

func startTrial(t *testing.T) *trial {
	ctx, cancel := context.WithTimeout(context.Background(), 8*time.Minute)
	t.Cleanup(cancel)
	r := &trial{T: t, ctx: ctx, processes: map[string]*exec.Cmd{}}

	r.cluster = r.must(testcluster.Start("--nodes=5"))
	t.Cleanup(func() { r.cluster.Stop() })
	r.client = r.must(quorate.New(quorate.Config{Endpoints: r.cluster.Endpoints}))
	t.Cleanup(func() { r.client.Close() })

	for range 3 {
		r.startScheduler()
	}
	r.awaitWorkers()
	return r
}

func (r *trial) must[T any](value T, err error) T {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
	return value
}

func (r *trial) startScheduler() {
	r.started++
	name := fmt.Sprint("scheduler-", r.started)

	command := exec.Command(os.Args[0], "-name", name, "-ttl", "3s", "-job-time", "50ms")
	command.Env = []string{schedulerVariable + "=1", "QUORATE_ENDPOINTS=" + r.cluster.Env["QUORATE_ENDPOINTS"]}
	command.Stderr = r.Output()
	r.must(0, command.Start())

	r.processes[name] = command
	r.Cleanup(func() {
		command.Process.Kill()
		command.Wait()
	})
}

func (r *trial) await(what string, condition func() bool) {
	r.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !condition(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			r.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (r *trial) count(prefix string) int {
	return int(r.must(r.client.Count(r.ctx, prefix)).Count)
}

func (r *trial) awaitWorkers() {
	r.Helper()
	r.await("exactly the running schedulers are registered", func() bool {
		registered := r.must(r.client.List(r.ctx, workers)).KVs
		for _, kv := range registered {
			if r.processes[path.Base(kv.Key)] == nil {
				return false
			}
		}
		return len(registered) == len(r.processes)
	})
}

func (r *trial) coordinator() (name string) {
	r.await("a running scheduler coordinates", func() bool {
		leader, _ := r.client.Leader(r.ctx, "locks/coordinator")
		name = leader.Value
		return r.processes[name] != nil
	})
	return name
}

// queue adds a batch of jobs, and returns once they are being worked on.
func (r *trial) queue() {
	var txn quorate.Txn
	finished := r.queued
	for range batchJobs {
		txn.Then = append(txn.Then, quorate.OpPut(fmt.Sprintf("%s%04d", jobs, r.queued), fmt.Sprint("job-", r.queued)))
		r.queued++
	}

	r.must(r.client.Txn(r.ctx, txn))
	r.await("the batch has begun", func() bool { return r.count(results) > finished })
}

func (r *trial) awaitResults() {
	r.Helper()
	r.await("all jobs have a result", func() bool { return r.count(results) == r.queued })
}

// step causes a fault in the middle of a batch, and waits for the batch while the fault lasts.
func (r *trial) step(what string, fault func()) {
	r.Helper()
	r.Log(what)
	r.queue()
	fault()
	r.awaitResults()
}

// members runs a `quorate cluster` command.
func (r *trial) members(arguments ...string) {
	r.Helper()
	if output, err := r.cluster.Command(append([]string{"cluster"}, arguments...)...).CombinedOutput(); err != nil {
		r.Fatalf("quorate cluster %q: %v: %s", arguments, err, output)
	}
}

// leaderAndFollowers returns the ids of all members, the Raft leader's first, once all are ready.
func (r *trial) leaderAndFollowers() (ids []string) {
	r.await("all members are ready", func() bool {
		var leaders, followers []string
		for _, m := range r.must(r.client.Status(r.ctx)) {
			if m.IsReady && m.Role == "leader" {
				leaders = append(leaders, fmt.Sprint(m.ID))
			} else if m.IsReady {
				followers = append(followers, fmt.Sprint(m.ID))
			}
		}
		ids = append(leaders, followers...)
		return len(leaders) == 1 && len(followers) == 4
	})
	return ids
}

func (r *trial) killCoordinator() {
	name := r.coordinator()
	r.processes[name].Process.Kill()
	delete(r.processes, name)
	r.startScheduler()
}

// finish checks the results, and that the schedulers leave nothing behind at a shutdown.
func (r *trial) finish() {
	r.awaitWorkers()
	for index, kv := range r.must(r.client.List(r.ctx, results)).KVs {
		if kv.Version != 1 || strings.TrimSuffix(kv.Value, "!") != fmt.Sprint("JOB-", index) {
			r.Errorf("job %d has the result %+v", index, kv)
		}
	}
	if left := r.count(jobs) + r.count(tasks); left != 0 {
		r.Errorf("%d jobs are left", left)
	}

	for name, command := range r.processes {
		command.Process.Signal(syscall.SIGTERM)
		if err := command.Wait(); err != nil {
			r.Errorf("%s: %v", name, err)
		}
	}
	r.await("no key of a scheduler is left", func() bool { return r.count(workers)+r.count("locks/") == 0 })
}

func TestJobsSurviveTheCoordinatorAndSettingsApplyAtOnce(t *testing.T) {
	r := startTrial(t)
	r.must(r.client.Put(r.ctx, settings+"suffix", "!"))
	r.step("the coordinator is killed", r.killCoordinator)

	last := r.must(r.client.List(r.ctx, results, quorate.WithDescending(), quorate.WithLimit(1))).KVs[0]
	if !strings.HasSuffix(last.Value, "!") {
		t.Errorf("the result %q lacks the new suffix", last.Value)
	}
	r.finish()
}

func TestLongEachResultIsWrittenOnceThroughKillsPausesAndASplit(t *testing.T) {
	r := startTrial(t)

	ids := r.leaderAndFollowers()
	r.step("the Raft leader is killed", func() { r.members("kill", ids[0]) })
	r.members("restart", ids[0])

	ids = r.leaderAndFollowers()
	r.step("the Raft leader is paused", func() { r.members("pause", ids[0]) })
	r.members("resume", ids[0])

	ids = r.leaderAndFollowers()
	r.step("the Raft leader and a follower are split off", func() { r.members("isolate", ids[0], ids[1]) })
	r.members("heal")

	r.step("the coordinator is killed", r.killCoordinator)

	r.awaitWorkers()
	paused := r.processes[r.coordinator()].Process
	r.step("the coordinator is paused beyond its TTL", func() {
		paused.Signal(syscall.SIGSTOP)
		r.await("its registration has expired", func() bool { return r.count(workers) < len(r.processes) })
	})
	r.step("it resumes, and registers again", func() { paused.Signal(syscall.SIGCONT) })
	r.awaitWorkers()

	ids = r.leaderAndFollowers()
	r.step("the quorum is lost for longer than the TTL", func() {
		// A watch is out of contact after five seconds.
		changes := r.client.Watch(r.ctx, "quiet", 0, quorate.WithContactReports())
		for _, id := range ids[:3] {
			r.members("kill", id)
		}
		for change, err := range changes {
			if r.must(change, err).OutOfContact {
				break
			}
		}
		for _, id := range ids[:3] {
			r.members("restart", id)
		}
	})

	r.finish()
}
