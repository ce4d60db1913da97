// Package quorate is the client of Quorate, a replicated key-value store with locks, leases and leader election.
//
// Create one [Client] for the whole program, and give it the addresses of all members:
//
//	client, err := quorate.New(quorate.Config{Endpoints: []string{"db1:7401", "db2:7401", "db3:7401"}})
//	if err != nil {
//		return err
//	}
//	defer client.Close()
//
// # Deadlines and retries
//
// A call retries until its context ends, and also asks another member if the first one is silent. Without a
// deadline, it waits through an outage of any length. It fails with [ReasonOverloaded] only if the cluster has had
// no lease or watch to spare for a few seconds.
//
// The calls of one client share their retries, renewals and watch stream, so thousands of locks, waiters and watches
// add little load, and none during an outage.
//
// A write is applied at most once, however often the client sends it. If it fails with [ErrUnknownOutcome], it may
// have been applied, or may still be. After any other error, it has had no effect.
//
// # Reads
//
// [Client.Get], [Client.List], [Client.Stream] and [Client.Count] see every acknowledged write, unless you choose a weaker
// [Level]. A [Route] chooses the member, such as a follower. Each response has [Evidence] of the guarantee that it got.
//
// [Client.Mirror] keeps a prefix in memory. [Client.Watch] and [Client.WatchPrefix] report each change.
//
// # Writes
//
// [Client.Update] changes a key atomically, and [Client.Txn] several. A key is permanent, unless it is put with [WithTTL] or
// [WithLease]. [Client.Register] keeps a key for as long as the process runs, and [Client.Lease] does so for a group of keys.
//
// # Locks and elections
//
// [Client.Elect] runs a function while the process leads. [Client.Lock] takes an exclusive lock, a shared one or a permit of a
// semaphore. They renew their lease in the background, and cancel a context before it can expire. A process can be paused
// just after it has checked that context, so its writes also need fencing: pass [WithGuard] to Quorate, and [Lock.Token] to
// any other system, which must reject lower tokens:
//
//	result, err := db.ExecContext(lock.Context(),
//		"UPDATE ledger SET balance = $1, token = $2 WHERE id = 1 AND token <= $2", balance, lock.Token())
//	// If no row was affected, a later holder has written already.
//
// # Operations
//
// [Client.Status] reports on the members, [WithRequestID] names a call in their logs, and [Config.DialOptions] adds
// tracing and metrics. Each [Error] has a [Reason].
package quorate

//go:generate ./generate.sh
