package quorate

import (
	"context"
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// defaultTxnOpsMax is the default of the members' limits.txn_ops_max.
const defaultTxnOpsMax = 128

// An expiringPut is a put of a transaction that gets a lease of its own.
type expiringPut struct {
	put      *pb.PutRequest
	ttl      time.Duration
	isInThen bool
}

// commitWithTTL grants the leases of a transaction's expiring puts, and commits it.
func (c *Client) commitWithTTL(ctx context.Context, txn *pb.Txn, expiring []expiringPut, o writeOptions) (*pb.TxnResponse, error) {
	if err := c.checkLength(ctx, txn); err != nil {
		return nil, err
	}

	for {
		if err := c.grantLeases(ctx, expiring); err != nil {
			c.revokeUnused(expiring, nil)
			return nil, withOutcome(err, false)
		}

		// The write may take longer than its TTL, for example during an election. The caller's own leases cannot be replaced.
		done, err := c.commit(ctx, txn, o)
		hasExpired := failedWith(err, ReasonLeaseNotFound) &&
			slices.ContainsFunc(expiring, func(e expiringPut) bool { return e.put.Lease == err.(*Error).want })

		// After an unknown outcome, a revocation could delete a key that was written.
		if !errors.Is(err, ErrUnknownOutcome) {
			c.revokeUnused(expiring, done.GetResult())
		}
		if !hasExpired {
			return done, err
		}
	}
}

// checkLength asks the cluster whether it accepts a branch as long as those of txn, by means of a transaction that only
// reads. Otherwise a transaction that is far too long would fail only after all its leases were granted.
func (c *Client) checkLength(ctx context.Context, txn *pb.Txn) error {
	length := max(len(txn.ThenOps), len(txn.ElseOps))
	if length <= defaultTxnOpsMax {
		return nil
	}

	empty := &pb.Op{Op: &pb.Op_Txn{Txn: &pb.Txn{}}}
	request := &pb.TxnRequest{Txn: &pb.Txn{ElseOps: slices.Repeat([]*pb.Op{empty}, length)}}
	_, err := c.call(ctx, plan{}, func(ctx context.Context, m *member) (*pb.TxnResponse, error) {
		return pb.NewKvClient(m).Txn(ctx, request)
	})

	// The transaction itself reports anything else.
	if failedWith(err, ReasonTooLarge) {
		return err
	}
	return nil
}

func (c *Client) grantLeases(ctx context.Context, expiring []expiringPut) error {
	for _, e := range expiring {
		for e.put.Lease == 0 {
			id, err := c.grant(ctx, ttlLeaseID(e.put.Key, e.ttl, rand.Uint64()), e.ttl)
			if err != nil && !failedWith(err, ReasonLeaseExists) {
				return err
			}
			e.put.Lease = id
		}
	}
	return nil
}

// revokeUnused takes the leases from the puts that were not applied, and revokes them in the background. result is nil if
// the transaction has not run.
func (c *Client) revokeUnused(expiring []expiringPut, result *pb.TxnResult) {
	for _, e := range expiring {
		wasApplied := result != nil && result.GetSucceeded() == e.isInThen
		if !wasApplied && e.put.Lease != 0 {
			c.startCleanUp(c.revocation(e.put.Lease, sessionTTL))
			e.put.Lease = 0
		}
	}
}

// ttlUnits are the units in which the id of a lease counts its TTL.
var ttlUnits = [16]time.Duration{
	10 * time.Millisecond, 50 * time.Millisecond, 250 * time.Millisecond, time.Second, 5 * time.Second, 20 * time.Second,
	time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour, 6 * time.Hour, day, 5 * day, 30 * day, 120 * day, 730 * day,
}

const day = 24 * time.Hour

// ttlLeaseID returns an id by which the cluster recognizes a lease that exists only for one key. It ends such a lease
// when the key is overwritten, and a restore can grant it again. crates/types/src/ttl_lease.rs defines the format:
//
//	count:8  unit:4  checksum:19  random:20
func ttlLeaseID(key []byte, ttl time.Duration, random uint64) uint64 {
	// Find the shortest time that is not below ttl. Among equal ones, the smallest unit wins.
	ms := uint64(max(ttl.Milliseconds(), 1))
	var code, shortest uint64
	for index, unit := range ttlUnits {
		unitMs := uint64(unit.Milliseconds())
		count := (ms + unitMs - 1) / unitMs
		if count <= 255 && (code == 0 || count*unitMs < shortest) {
			code, shortest = count<<4|uint64(index), count*unitMs
		}
	}

	checksum := uint64(crc32.ChecksumIEEE(key) >> 13)
	return code<<39 | checksum<<20 | random>>44
}
