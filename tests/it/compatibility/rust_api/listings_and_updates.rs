//! The items that 32f1e372 added: listings of any size, updates of several keys, and typed deletes.
#![allow(dead_code, reason = "these functions only need to compile")]

use std::{fmt::Debug, time::Duration};

use futures::Stream;
use quorate::{requests::*, typed::Pair, *};

use super::signatures::{Answer, yields};

fn listings(node: Node, pairs: PairStream) {
    let _: RangeRequest<'_, Node> = node.range("k").after("k").descending();
    yields::<Answer<u64>>(node.range("k").count());
    yields::<Answer<PairStream<KeyValue>>>(node.range("k").stream());
    let _: Revision = pairs.revision();
}

fn updates(node: Node, client: Client, store: impl Store, guard: Guard) {
    let keep = |old: [Option<Bytes>; 2]| Ok::<_, Error>(old);
    let _: UpdateManyRequest<'_, Node, Bytes, Error, 2> = node.update_many(["a", "b"], keep);
    let _: UpdateManyRequest<'_, Client, Bytes, Error, 2> = client.update_many(["a", "b"], keep);

    let update = store.update_many(["a", "b"], keep).guarded(guard).timeout(Duration::ZERO);
    yields::<Answer<WriteAnswer<[Option<Bytes>; 2]>>>(update);
}

fn typed_values(client: Client) {
    let numbers = client.typed::<u32>();
    yields::<Answer<u64>>(numbers.range("k").after("k").descending().count());
    yields::<Answer<PairStream<Pair<u32>>>>(numbers.range("k").stream());
    yields::<Answer<WriteAnswer<[Option<u32>; 2]>>>(numbers.update_many(["a", "b"], Ok));
    let _: DeleteRequest<'_, Client> = numbers.delete("k");
}

fn traits() {
    fn stream<T: Stream<Item = Answer<KeyValue>> + Debug + Send + Unpin + 'static>() {}
    stream::<PairStream>();
}
