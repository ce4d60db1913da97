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

// commitWithTTL gives each put of a transaction a lease of its own, and commits it.
func (c *Client) commitWithTTL(ctx context.Context, txn *pb.Txn, o writeOptions) (*pb.TxnResponse, error) {
	allOps := slices.Concat(txn.ThenOps, txn.ElseOps)

	if err := c.checkLength(ctx, txn); err != nil {
		return nil, err
	}

	for {
		if err := c.grantLeases(ctx, allOps, *o.ttl); err != nil {
			c.revokeUnused(allOps)
			return nil, withOutcome(err, false)
		}

		done, err := c.commit(ctx, txn, o)
		switch {
		case errors.Is(err, ErrUnknownOutcome):
			// A revocation could delete a key that was written.
		case err != nil:
			c.revokeUnused(allOps)
		case done.GetResult().GetSucceeded():
			c.revokeUnused(txn.ElseOps)
		default:
			c.revokeUnused(txn.ThenOps)
		}

		// The write may take longer than its TTL, for example during an election.
		if !failedWith(err, ReasonLeaseNotFound) {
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

func (c *Client) grantLeases(ctx context.Context, ops []*pb.Op, ttl time.Duration) error {
	for _, op := range ops {
		for put := op.GetPut(); put != nil && put.Lease == 0; {
			id, err := c.grant(ctx, ttlLeaseID(put.Key, ttl, rand.Uint64()), ttl)
			if err != nil && !failedWith(err, ReasonLeaseExists) {
				return err
			}
			put.Lease = id
		}
	}
	return nil
}

// revokeUnused takes the leases from puts that were not applied, and revokes them in the background.
func (c *Client) revokeUnused(ops []*pb.Op) {
	for _, op := range ops {
		if put := op.GetPut(); put.GetLease() != 0 {
			c.startCleanUp(c.revocation(put.Lease, sessionTTL))
			put.Lease = 0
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
