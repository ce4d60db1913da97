package main

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"quorate.invalid/quorate/internal/testcluster"
)

// With this variable, the test's program is the worker.
const workerVariable = "RUN_AS_WORKER"

func TestMain(m *testing.M) {
	if os.Getenv(workerVariable) != "" {
		main()
	}
	m.Run()
}

type worker struct {
	process *os.Process
	log     *bufio.Scanner
}

func startWorker(t *testing.T, cluster *testcluster.Cluster) worker {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	command := exec.CommandContext(ctx, os.Args[0])
	command.Env = []string{workerVariable + "=1", "QUORATE_ENDPOINTS=" + cluster.Env["QUORATE_ENDPOINTS"]}

	log, err := command.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		command.Wait()
	})
	return worker{command.Process, bufio.NewScanner(log)}
}

// nextToken waits until the worker reports that it leads.
func (w worker) nextToken(t *testing.T) int {
	for w.log.Scan() {
		_, text, _ := strings.Cut(w.log.Text(), "leading with token ")
		if token, err := strconv.Atoi(text); err == nil {
			return token
		}
		t.Log(w.log.Text())
	}

	t.Fatal("the worker has ended")
	return 0
}

func TestASecondWorkerTakesOverWhenTheLeaderIsKilled(t *testing.T) {
	cluster, err := testcluster.Start()
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Stop()

	first := startWorker(t, cluster)
	token := first.nextToken(t)
	second := startWorker(t, cluster)

	// A worker reports again only after its guarded write has succeeded.
	if again := first.nextToken(t); again != token {
		t.Fatalf("the token has changed from %d to %d", token, again)
	}

	first.process.Kill()
	if next := second.nextToken(t); next <= token {
		t.Fatalf("the token %d follows %d", next, token)
	}
}
