// A job scheduler. Every process is a worker, and the elected one also hands out the jobs. Start a few, and then:
//
//	quorate put sched/jobs/1 hello         # queues a job, whose result appears under sched/results/
//	quorate put sched/settings/suffix '!'  # changes the results from now on
//
// A job runs again if its worker dies, but its result is written exactly once.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path"
	"strings"
	"syscall"
	"time"

	"quorate.invalid/quorate"
)

const (
	root     = "sched/"
	jobs     = root + "jobs/"     // + ID: waits for a worker
	workers  = root + "workers/"  // + NAME: exists while that worker runs
	tasks    = root + "tasks/"    // + NAME/ID: a job that this worker has been given
	results  = root + "results/"  // + ID
	settings = root + "settings/" // + "suffix"

	runningMax = 2 // jobs at once, in the whole cluster
)

var (
	name    = flag.String("name", fmt.Sprint("worker-", os.Getpid()), "a unique name without slashes")
	ttl     = flag.Duration("ttl", 10*time.Second, "how long the others wait for a process that has died")
	jobTime = flag.Duration("job-time", time.Second, "how long a job takes")
)

type scheduler struct {
	client   *quorate.Client
	settings *quorate.Mirror
}

func main() {
	flag.Parse()
	shutdown, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if err := run(shutdown); shutdown.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	var s scheduler
	if s.client, err = quorate.NewFromEnv(); err != nil {
		return err
	}
	defer s.client.Close() // also ends the mirrors, and deletes the registration

	if s.settings, err = s.client.Mirror(ctx, settings); err != nil {
		return err
	}
	if _, err := s.client.Register(ctx, workers+*name, "", *ttl); err != nil {
		return err
	}

	// If either role fails, stop the other one too.
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() {
		ended <- s.client.Elect(ctx, "locks/coordinator", *name, s.coordinate, quorate.WithLockTTL(*ttl))
	}()
	go func() { ended <- s.work(ctx) }()

	err = <-ended
	cancel()
	<-ended
	return err
}

// coordinate hands out jobs for as long as this process leads.
func (s scheduler) coordinate(ctx context.Context, leader *quorate.Leadership) error {
	for {
		revision, err := s.assign(ctx, leader.Guard())
		if err != nil {
			return err
		}

		for _, err := range s.client.WatchPrefix(ctx, root, revision+1) {
			if err != nil {
				return err
			}
			break
		}
	}
}

// assign takes back the tasks of dead workers, and gives each idle worker the next job. It returns the revision that it saw.
func (s scheduler) assign(ctx context.Context, guard quorate.Guard) (int64, error) {
	alive, err := s.client.List(ctx, workers, quorate.WithKeysOnly())
	if err != nil {
		return 0, err
	}
	isIdle := map[string]bool{}
	for _, worker := range alive.KVs {
		isIdle[path.Base(worker.Key)] = true
	}

	for task, err := range s.client.Stream(ctx, tasks, quorate.WithRevision(alive.Revision)) {
		if err != nil {
			return 0, err
		}

		worker := path.Base(path.Dir(task.Key))
		if _, isAlive := isIdle[worker]; isAlive {
			isIdle[worker] = false
		} else if err := s.move(ctx, task, jobs, task.Value, guard); err != nil {
			return 0, err
		}
	}

	for worker := range isIdle {
		if !isIdle[worker] {
			continue
		}

		next, err := s.client.List(ctx, jobs, quorate.WithLimit(1))
		if err != nil || len(next.KVs) == 0 {
			return alive.Revision, err
		}
		if err := s.move(ctx, next.KVs[0], tasks+worker+"/", next.KVs[0].Value, guard); err != nil {
			return 0, err
		}
	}
	return alive.Revision, nil
}

// work runs the tasks that the coordinator gives to this process.
func (s scheduler) work(ctx context.Context) error {
	mine, err := s.client.Mirror(ctx, tasks+*name+"/")
	if err != nil {
		return err
	}

	for snapshot, err := range mine.Changes(ctx) {
		if err != nil {
			return err
		}

		for task := range snapshot.All() {
			// A second run is safe, because a task that is finished or was taken back yields no result.
			err := s.runTask(ctx, task)
			for errors.Is(err, quorate.ErrLockLost) || errors.Is(err, quorate.ErrUnknownOutcome) {
				err = s.runTask(ctx, task)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (s scheduler) runTask(ctx context.Context, task quorate.KeyValue) error {
	permit, err := s.client.Lock(ctx, "locks/running", quorate.WithPermits(runningMax), quorate.WithLockTTL(*ttl))
	if err != nil {
		return err
	}
	defer permit.Unlock(ctx)
	ctx, stop := permit.Join(ctx)
	defer stop()

	time.Sleep(*jobTime) // the work
	result := strings.ToUpper(task.Value) + s.settings.Snapshot().Value(settings+"suffix")
	return s.move(ctx, task, results, result, permit.Guard())
}

// move takes a job to its next stage, unless it has changed since it was read, or the guard's lock is lost.
func (s scheduler) move(ctx context.Context, job quorate.KeyValue, stage, value string, guard quorate.Guard) error {
	_, err := s.client.Txn(ctx, quorate.Txn{
		If:   []quorate.Cmp{quorate.ModRevision(job.Key).Equal(job.ModRevision)},
		Then: []quorate.Op{quorate.OpDelete(job.Key), quorate.OpPut(stage+path.Base(job.Key), value)},
	}, quorate.WithGuard(guard))
	return err
}
