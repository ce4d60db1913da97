package main

import (
	"cmp"
	"slices"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// allOperations returns the requests of all clients, in the order in which they were sent.
func allOperations(reports []report.ClientReport) (operations []porcupine.Operation) {
	for _, client := range reports {
		operations = append(operations, client.KeyValue...)
	}
	slices.SortFunc(operations, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	return operations
}

func parts(operation porcupine.Operation) (model.EtcdRequest, model.MaybeEtcdResponse) {
	return operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
}

// allEvents returns the events that all watches have received.
func allEvents(reports []report.ClientReport) (events []*model.WatchEvent) {
	for _, client := range reports {
		for _, watch := range client.Watch {
			for _, response := range watch.Responses {
				for index := range response.Events {
					events = append(events, &response.Events[index])
				}
			}
		}
	}
	return events
}
