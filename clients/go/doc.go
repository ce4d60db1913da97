// Package quorate is the client of Quorate, a replicated key-value store with locks and leader election.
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
// [Client.Get] and [Client.List] see every acknowledged write, unless you choose a weaker [Level]. Each response has
// [Evidence] of the guarantee that it got. [Client.Watch] and [Client.WatchPrefix] report later changes.
//
// # Locks and elections
//
// [Client.Lock] and [Client.Campaign] renew their lease in the background, and cancel a context before it can
// expire. A process can be paused just after it has checked that context, so its writes also need fencing: pass
// [WithGuard] to Quorate, and [Lock.Token] to any other system.
package quorate

//go:generate ./generate.sh
