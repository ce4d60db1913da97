package quorate

import (
	"context"
	"sync/atomic"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// quorumPatience is how long a watch from 0 waits for the cluster's revision before it also accepts that of any member.
const quorumPatience = time.Second

// findStart returns the first revision of a watch from 0. It leaves nothing open, because the caller may never loop over
// the watch.
//
// A watch needs no quorum, so without one, any member names the start. That member may lag, in which case the watch
// reports some earlier changes too, but none that this client had made or seen.
func (c *Client) findStart(ctx context.Context, key string) (int64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	seen := c.revision.Load()

	var fallback atomic.Int64
	askAnyMember := func() {
		// Unlike an eventual read, a session read without a minimum needs no quorum on a member that has restarted.
		local := read{plan: plan{lane: localLane}, consistency: &pb.Consistency{Level: pb.Level_SESSION}, isCountOnly: true}
		if found, err := c.get(ctx, key, local); err == nil {
			fallback.Store(int64(max(found.GetHeader().GetRevision(), seen)) + 1)
			cancel()
		}
	}
	defer time.AfterFunc(quorumPatience, func() { c.spawn(askAnyMember) }).Stop()

	current, err := c.sampleRevision(ctx, key)
	if err == nil {
		return int64(current.revision) + 1, nil
	}
	if start := fallback.Load(); start != 0 {
		return start, nil
	}
	return 0, err
}
