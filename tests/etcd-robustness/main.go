// Command etcd-robustness lets etcd's robustness suite judge Quorate. The suite supplies the traffic, the model and
// the validation. This program supplies the members and their faults.
package main

import (
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

// clientTimeout replaces the suite's 200 ms, within which a busy machine answers too few requests.
const clientTimeout = 500 * time.Millisecond

// undecidedMax is how many runs in a row may be undecided before the program gives up.
const undecidedMax = 5

func main() {
	log.SetFlags(0)
	program := flag.String("program", "", "the quorate binary")
	out := flag.String("out", "", "the directory in which runs that do not hold keep their logs and history")
	runs := flag.Int("runs", 30, "the number of runs that must hold")
	falsify := flag.String("falsify", "", fmt.Sprintf("falsify one response of each run, which must then fail: one of %v",
		slices.Sorted(maps.Keys(falsifiers))))
	flag.Parse()
	if *program == "" || *out == "" || *runs < 1 || flag.NArg() > 0 || (*falsify != "" && falsifiers[*falsify] == nil) {
		flag.Usage()
		os.Exit(2)
	}
	traffic.RequestTimeout = clientTimeout

	undecidedRuns, undecidedInRow := 0, 0
	for heldRuns := 0; heldRuns < *runs; {
		// An undecided scenario is repeated, so that the runs that hold cover the scenarios evenly.
		scenario := scenarioOf(heldRuns)
		dir := filepath.Join(*out, fmt.Sprint(heldRuns+undecidedRuns+1))
		verdict := run(*program, dir, scenario, *falsify)
		fmt.Printf("%s: %s: %s\n", verdict.outcome, scenario, verdict.reason)
		switch verdict.outcome {
		case held:
			heldRuns, undecidedInRow = heldRuns+1, 0
			os.RemoveAll(dir)
		case undecided:
			undecidedRuns, undecidedInRow = undecidedRuns+1, undecidedInRow+1
			if undecidedInRow == undecidedMax {
				log.Printf("inconclusive: %d runs in a row were undecided; see %s", undecidedMax, dir)
				os.Exit(3)
			}
		case failed:
			log.Fatalf("the logs and the history are in %s", dir)
		}
	}
	fmt.Printf("%d runs held; %d more were undecided\n", *runs, undecidedRuns)
}

// run starts a cluster in dir, records a history on it, and judges that history.
func run(program, dir string, scenario scenario, falsify string) verdict {
	cluster, err := startCluster(program, dir, scenario.settings())
	if err != nil {
		return verdict{failed, err.Error()}
	}
	reports, err := record(cluster, scenario)
	cluster.stop()
	if err != nil {
		return verdict{failed, err.Error()}
	}
	if falsify != "" && !falsifiers[falsify](reports) {
		return verdict{undecided, "the history has no response to falsify"}
	}
	return judge(dir, scenario, reports)
}
