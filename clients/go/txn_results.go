package quorate

import (
	"context"
	"fmt"
	"slices"

	"quorate.invalid/quorate/internal/pb"
)

// resultsOf returns the results of the branch that has run. A member leaves out the values that do not fit into its
// response, so they are read from the history.
func (c *Client) resultsOf(ctx context.Context, branch []Op, done *pb.TxnResponse) ([]OpResult, error) {
	revision := done.GetHeader().GetRevision()

	var results []OpResult
	for index, op := range done.GetResult().GetResults() {
		kvs := op.GetRange().GetKvs()
		if op.GetRange().GetMore() {
			var err *Error
			if kvs, err = c.readOmitted(ctx, branch, index, revision); err != nil {
				return nil, errOmitted(branch, index, revision, err)
			}
		}

		result := OpResult{Found: op.GetDelete().GetDeleted() > 0}
		if len(kvs) > 0 {
			result = OpResult{KeyValue: keyValueOf(kvs[0]), Found: true}
		}
		results = append(results, result)
	}
	return results, nil
}

// readOmitted reads what the get at index has found, in a transaction that has left the store at revision.
func (c *Client) readOmitted(ctx context.Context, branch []Op, index int, revision uint64) ([]*pb.KeyValue, *Error) {
	key := branch[index].key
	writesKey := func(op Op) bool { return op.kind != opGet && op.key == key }

	// The key existed, so a later write of it has created the revision.
	if slices.ContainsFunc(branch[index:], writesKey) {
		if slices.ContainsFunc(branch[:index], writesKey) {
			return nil, &Error{Reason: ReasonTooLarge, Message: "no revision has a value between two writes of one transaction"}
		}
		revision--
	}

	found, err := c.get(ctx, key, read{revision: revision})
	if err != nil {
		return nil, fromStatus(err, "", false)
	}
	return found.GetKvs(), nil
}

// errOmitted reports a value that could not be read. Every error but an unknown outcome promises that the call has had
// no effect, so that is the only one that suits a transaction which has written.
func errOmitted(branch []Op, index int, revision uint64, cause *Error) *Error {
	e := *cause
	e.MaybeApplied = slices.ContainsFunc(branch, func(op Op) bool { return op.kind != opGet })
	e.Message = fmt.Sprintf("the transaction has run at revision %d, but its response had no room for the value of %q: %s",
		revision, branch[index].key, cause.Message)
	return &e
}
