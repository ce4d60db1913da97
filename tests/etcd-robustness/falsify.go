package main

import (
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// falsifiers show that each of the suite's three checks can fail. Each changes one value that a client has received,
// and returns whether it found one.
var falsifiers = map[string]func([]report.ClientReport) bool{
	"read":     func(reports []report.ClientReport) bool { return falsifyRead(reports, false) },
	"old-read": func(reports []report.ClientReport) bool { return falsifyRead(reports, true) },
	"watch":    falsifyEvent,
}

var falseValue = model.ToValueOrHash("falsified")

// falsifyRead changes the first read of the newest revision, or of an older one.
func falsifyRead(reports []report.ClientReport, isOld bool) bool {
	for _, operation := range allOperations(reports) {
		request, response := parts(operation)
		if request.Type != model.Range || response.Range == nil || len(response.Range.KVs) == 0 {
			continue
		}
		if revision := request.Range.Revision; isOld == (revision != 0 && revision < response.Revision) {
			response.Range.KVs[0].Value = falseValue
			return true
		}
	}
	return false
}

func falsifyEvent(reports []report.ClientReport) bool {
	for _, event := range allEvents(reports) {
		if event.Type == model.PutOperation {
			event.Value = falseValue
			return true
		}
	}
	return false
}
