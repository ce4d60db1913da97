package main

import (
	"fmt"
	"log"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

const (
	// searchTimeout limits the search for a linearization, which can take exponential time.
	searchTimeout = 30 * time.Second

	// answeredMin is the number of answered requests below which a run shows too little.
	answeredMin = 200
)

type outcome string

const (
	held      outcome = "held"
	failed    outcome = "FAILED"
	undecided outcome = "undecided"
)

type verdict struct {
	outcome outcome
	reason  string
}

// judge lets the suite validate a history. It writes the suite's log to dir, and the history too unless it holds.
func judge(dir string, s scenario, reports []report.ClientReport) verdict {
	logging := zap.NewDevelopmentConfig()
	logging.OutputPaths, logging.DisableStacktrace = []string{filepath.Join(dir, "validation.log")}, true
	logger := zap.Must(logging.Build())

	// Without the persisted requests, the suite checks only linearizability. That can fail a run, but not pass it.
	persisted, unexplained := persistedRequests(reports)
	config := validate.Config{ExpectRevisionUnique: s.traffic.ExpectUniqueRevision()}
	result := validate.ValidateAndReturnVisualize(logger, config, reports, persisted, searchTimeout)
	verdict := decide(result, unexplained)
	if verdict.outcome == held {
		verdict = weigh(s, reports)
	}
	if verdict.outcome != held {
		if err := save(logger, filepath.Join(dir, "history"), reports); err != nil {
			log.Printf("cannot save the history: %v", err)
		}
	}
	return verdict
}

// decide returns held only if each of the suite's checks ran and succeeded.
func decide(result validate.RobustnessResult, unexplained error) verdict {
	switch search := result.Linearization.Status; {
	case search == validate.Timeout || search == validate.DeadlineExceeded:
		if unexplained != nil {
			return verdict{undecided, fmt.Sprintf("the search for a linearization timed out, and %v", unexplained)}
		}
		return verdict{undecided, "the search for a linearization timed out"}
	case result.Error() != nil:
		return verdict{failed, result.Error().Error()}
	case result.Watch.Status != validate.Success || result.Serializable.Status != validate.Success:
		return verdict{undecided, fmt.Sprintf("watches and old revisions were not checked: %v", unexplained)}
	}
	return verdict{outcome: held}
}

// weigh returns held if a valid history has put the cluster to the test.
func weigh(s scenario, reports []report.ClientReport) verdict {
	answered, timedOut := 0, 0
	for _, operation := range allOperations(reports) {
		request, response := parts(operation)
		if response.Error == "" {
			answered++
		} else if !request.IsRead() && time.Duration(operation.Return-operation.Call) > clientTimeout*9/10 {
			timedOut++
		}
	}
	summary := fmt.Sprintf("%d requests answered, %d writes timed out, %d watch events",
		answered, timedOut, len(allEvents(reports)))
	if answered < answeredMin || (s.outlastsClients && timedOut == 0) {
		return verdict{undecided, "too weak: " + summary}
	}
	return verdict{held, summary}
}

// save writes the history in the suite's format.
func save(logger *zap.Logger, dir string, reports []report.ClientReport) error {
	saved, err := report.NewTestReport(logger, dir, nil, nil)
	if err != nil {
		return err
	}
	saved.SetClientReports(reports)
	return saved.SaveEtcdData()
}
