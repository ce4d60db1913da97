package main

import (
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// A history has what the clients know about the writes.
type history struct {
	// acknowledged has the successful writes, by the revision in their response.
	acknowledged map[int64][]porcupine.Operation
	// uncertain has the writes that returned an error, and certain has the others.
	uncertain, certain []model.EtcdRequest
	events             map[int64][]model.Event
}

// persistedRequests returns the writes that took effect, in order. The suite reads them from etcd's log, so for
// Quorate they are deduced from the clients' reports: each revision belongs to the write that was acknowledged with
// it, or else to the failed write that explains its watch events.
func persistedRequests(reports []report.ClientReport) ([]model.EtcdRequest, error) {
	h := history{acknowledged: map[int64][]porcupine.Operation{}, events: eventsByRevision(reports)}
	var grants, compactions []model.EtcdRequest
	operations := allOperations(reports)
	for _, operation := range operations {
		request, response := parts(operation)
		switch {
		case request.IsRead():
		case request.Type == model.LeaseGrant:
			grants = append(grants, request)
		case request.Type == model.Compact:
			if response.Error != "" {
				compactions = append(compactions, request)
			}
		case response.Error != "":
			h.uncertain = append(h.uncertain, request)
		default:
			h.certain = append(h.certain, request)
			h.acknowledged[response.Revision] = append(h.acknowledged[response.Revision], operation)
		}
	}

	// Grants and compactions have no revision. Grants come first, so that every put finds its lease. Failed compactions
	// come last, where the suite takes them as possibly applied. Successful ones are left out, because the suite would
	// conclude that all writes before them in the list took effect before their responses.
	var persisted []model.EtcdRequest
	state := model.DeterministicModel(model.ModelKeys(operations)).Init().(model.EtcdState)
	apply := func(request model.EtcdRequest) {
		state, _ = state.Step(request)
		persisted = append(persisted, request)
	}
	for _, grant := range grants {
		apply(grant)
	}
	for last := h.lastRevision(); state.Revision < last; {
		request, err := h.next(state)
		if err != nil {
			return nil, err
		}
		apply(request)
	}
	return append(persisted, compactions...), nil
}

// next returns the write that created the revision after state.
func (h history) next(state model.EtcdState) (model.EtcdRequest, error) {
	revision := state.Revision + 1
	// A revocation's response does not say whether it deleted a key, so it comes second.
	for _, kind := range []model.RequestType{model.Txn, model.LeaseRevoke} {
		for _, operation := range h.acknowledged[revision] {
			request, response := parts(operation)
			after, expected := state.Step(request)
			if request.Type == kind && after.Revision == revision && model.Match(expected, response) &&
				(kind == model.Txn || h.explains(state, request)) {
				return request, nil
			}
		}
	}
	found := h.explanations(state, h.uncertain)
	if len(found) == 0 {
		// A write that was acknowledged with another revision was applied twice. The suite's model will reject that.
		found = h.explanations(state, h.certain)
	}
	if len(found) == 0 {
		return model.EtcdRequest{}, fmt.Errorf("no write explains revision %d, whose events are %v", revision, h.events[revision])
	}
	if slices.ContainsFunc(found, func(other model.EtcdRequest) bool { return other.Type != found[0].Type }) {
		return model.EtcdRequest{}, fmt.Errorf("both a delete and a revocation explain revision %d", revision)
	}
	return found[0], nil
}

// explanations returns the candidates that explain the revision after state. Without events, there are none.
func (h history) explanations(state model.EtcdState, candidates []model.EtcdRequest) (found []model.EtcdRequest) {
	for _, request := range candidates {
		if len(h.events[state.Revision+1]) > 0 && h.explains(state, request) {
			found = append(found, request)
		}
	}
	return found
}

// explains returns whether request, applied to state, creates a revision with the events that watchers saw.
func (h history) explains(state model.EtcdState, request model.EtcdRequest) bool {
	after, _ := state.Step(request)
	for _, event := range h.events[state.Revision+1] {
		value, exists := after.GetValue(event.Key)
		if exists != (event.Type == model.PutOperation) || (exists && value.Value != event.Value) {
			return false
		}
	}
	return after.Revision > state.Revision
}

func (h history) lastRevision() (last int64) {
	for revision := range h.acknowledged {
		last = max(last, revision)
	}
	for revision := range h.events {
		last = max(last, revision)
	}
	return last
}

func eventsByRevision(reports []report.ClientReport) map[int64][]model.Event {
	events := map[int64][]model.Event{}
	for _, event := range allEvents(reports) {
		if !slices.Contains(events[event.Revision], event.Event) {
			events[event.Revision] = append(events[event.Revision], event.Event)
		}
	}
	return events
}
