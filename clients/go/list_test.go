package quorate

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func suffixesOf(prefix string, kvs []KeyValue) (suffixes string) {
	for _, kv := range kvs {
		suffixes += strings.TrimPrefix(kv.Key, prefix)
	}
	return suffixes
}

func streamAll(ctx context.Context, client *Client, prefix string, options ...ReadOption) (kvs []KeyValue) {
	for kv, err := range client.Stream(ctx, prefix, options...) {
		kvs = append(kvs, must(kv, err))
	}
	return kvs
}

func TestListingsSelectTheSameKeysInEveryForm(t *testing.T) {
	ctx, client, outside := begin(t)
	p := outside + "\xff"
	for _, key := range []string{outside + "a", p + "a", p + "b", p + "c", p + "d", outside[:len(outside)-1] + "/"} {
		must(client.Put(ctx, key, "value"))
	}

	for index, row := range []struct {
		options []ReadOption
		want    string
	}{
		{nil, "abcd"},
		{[]ReadOption{WithDescending()}, "dcba"},
		{[]ReadOption{WithRange(p+"b", p+"d")}, "bc"},
		{[]ReadOption{WithRange(p+"b", p+"d"), WithDescending()}, "cb"},
		{[]ReadOption{WithRange(p+"c", "")}, "cd"},
		{[]ReadOption{WithRange("", "\xff")}, "abcd"},
		{[]ReadOption{WithRange(p+"b", p+"b")}, ""},
		{[]ReadOption{WithRange("\x01", "\x02")}, ""},
		{[]ReadOption{WithAfter("")}, "abcd"},
		{[]ReadOption{WithAfter(p + "b")}, "cd"},
		{[]ReadOption{WithAfter(p + "c"), WithDescending()}, "ba"},
		{[]ReadOption{WithAfter(p + "a"), WithRange(p, p+"c")}, "b"},
		{[]ReadOption{WithAfter("\xff")}, ""},
		{[]ReadOption{WithAfter(p), WithDescending()}, ""},
	} {
		t.Log("row", index)
		counted := must(client.Count(ctx, p, row.options...))
		equal(t, int(counted.Count), len(row.want))
		equal(t, counted.Revision > 0 && counted.Evidence.Level == Linearizable, true)

		for _, limit := range []int{0, 2} {
			options, want := row.options, row.want
			if limit > 0 {
				options, want = append(slices.Clone(options), WithLimit(limit)), want[:min(limit, len(want))]
			}

			listed := must(client.List(ctx, p, options...))
			equal(t, suffixesOf(p, listed.KVs), want)
			equal(t, listed.More, want != row.want)
			equal(t, listed.Revision >= counted.Revision && listed.Evidence.Level == Linearizable, true)

			for i := range listed.KVs {
				listed.KVs[i].Value = ""
			}
			equal(t, streamAll(ctx, client, p, append(options, WithKeysOnly())...), listed.KVs)
		}
	}

	equal(t, len(must(client.List(ctx, "", WithLimit(1))).KVs), 1)
	equal(t, suffixesOf(p, must(client.List(ctx, "", WithRange(p+"a", p+"c"))).KVs), "ab")
	equal(t, must(client.Get(ctx, p+"a", WithKeysOnly())).Value, "")
}

func TestPagesThatAMemberCutsShortAreContinuedAtOneRevision(t *testing.T) {
	ctx, client, p := begin(t)
	for _, suffix := range "abcdef" {
		must(client.Put(ctx, p+string(suffix), strings.Repeat("x", 900<<10)))
	}

	listed := must(client.List(ctx, p, WithLimit(5)))
	equal(t, suffixesOf(p, listed.KVs), "abcde")
	equal(t, listed.More, true)

	ascending, descending := pull(t, client.Stream(ctx, p)), pull(t, client.Stream(ctx, p, WithDescending()))
	up, down := []KeyValue{must(ascending())}, []KeyValue{must(descending())}
	must(client.DeletePrefix(ctx, p))
	for range 5 {
		up, down = append(up, must(ascending())), append(down, must(descending()))
	}
	equal(t, suffixesOf(p, up), "abcdef")
	equal(t, suffixesOf(p, down), "fedcba")
}

func TestAStreamThatIsInterruptedEndsWithAnError(t *testing.T) {
	ctx, client, p := begin(t)
	must(client.Txn(ctx, Txn{Then: []Op{OpPut(p+"a", ""), OpPut(p+"b", "")}}))

	ctx, cancel := context.WithCancel(ctx)
	next := pull(t, client.Stream(ctx, p))
	must(next())
	cancel()
	is(t, errorOf(next()), context.Canceled)
}

func TestFindingTheNextOfManyJobsTakesFewBytes(t *testing.T) {
	checkBytesOfNextJob(t, 500)
}

func TestLongFindingTheNextOfVeryManyJobsTakesFewBytes(t *testing.T) {
	checkBytesOfNextJob(t, 20_000)
}

func checkBytesOfNextJob(t *testing.T, jobs int) {
	ctx, direct, p := begin(t)
	for first := 0; first < jobs; first += 100 {
		var txn Txn
		for i := range 100 {
			txn.Then = append(txn.Then, OpPut(fmt.Sprintf("%s%05d", p, first+i), strings.Repeat("x", 500)))
		}
		must(direct.Txn(ctx, txn))
	}

	// The fewest bytes of several reads leave out the handshake, and any hedge or probe on a busy machine.
	client, proxies := connectByProxies(t, shared.Endpoints[0])
	fewest := int64(1 << 60)
	for range 5 {
		before := proxies[0].Forwarded.Load()
		equal(t, must(client.List(ctx, p, WithLimit(1))).KVs[0].Key, p+"00000")
		fewest = min(fewest, proxies[0].Forwarded.Load()-before)
	}

	t.Logf("the next of %d jobs takes %d bytes", jobs, fewest)
	equal(t, fewest < 2000, true)
}

func TestDeletingARange(t *testing.T) {
	ctx, client, p := begin(t)
	must(client.Txn(ctx, Txn{Then: []Op{OpPut(p+"a", ""), OpPut(p+"b", ""), OpPut(p+"c", ""), OpPut(p+"d", "")}}))

	for _, bounds := range [][2]string{{"", p}, {p, ""}, {p, p}, {p + "c", p + "a"}} {
		hasReason(t, errorOf(client.DeleteRange(ctx, bounds[0], bounds[1])), ReasonInvalid)
	}
	is(t, errorOf(client.DeleteRange(ctx, p, p+"z", WithGuard(Guard{Key: p + "none", Token: 1}))), ErrLockLost)

	equal(t, must(client.DeleteRange(ctx, p+"b", p+"d")).Deleted, 2)
	equal(t, suffixesOf(p, must(client.List(ctx, p)).KVs), "ad")
}
