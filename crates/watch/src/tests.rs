//! Runs the hub on an in-memory state and checks the output of watches on every path: inbox, ring
//! and history.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use quorate_store::{
    state::{Command, Operation, StateMachine, Step},
    storage::{Batch, Engine, EngineError, MemoryEngine, Pair, Pairs},
};
use quorate_types::{Delete, Error, KeyRange, LogId, Op, Put, Revision, Txn, Watch, WatchEvent};

use super::{
    bounds::{EVENT_BYTES_MAX, LONG_KEYS_BYTES_MAX},
    *,
};

/// A state machine with its hub. The dispatcher runs only after [`Store::dispatching`].
struct Store {
    machine: StateMachine,
    hub: Hub,
    index: u64,
}

/// Returns the bounds of a member with much memory.
fn ample(watches_max: usize) -> Bounds {
    Bounds::new(watches_max, 1 << 30)
}

const OVERDRAFT_BYTES_MAX: usize = EVENT_BYTES_MAX / 2;

impl Store {
    fn new() -> Store {
        Store::with_watches(1000)
    }

    fn with_watches(watches_max: usize) -> Store {
        let machine = StateMachine::open(Arc::new(MemoryEngine::default())).expect("an empty engine opens");
        let hub = Hub::new(machine.reader(), ample(watches_max));
        Store { machine, hub, index: 0 }
    }

    fn dispatching(self) -> Store {
        let hub = self.hub.clone();
        tokio::spawn(async move { hub.dispatch().await });
        self
    }

    /// Applies operations as one commit and publishes it.
    fn commit(&mut self, ops: Vec<Operation>) -> Revision {
        let mut batch = self.machine.begin();
        for op in ops {
            let at = LogId { term: 1, index: self.index };
            self.index += 1;
            batch.apply(at, &Command::from(op)).expect("applied");
        }
        let committed = self.machine.commit(batch).expect("committed");
        let revision = self.machine.reader().view().revision;
        self.hub.publish(committed.events, revision);
        revision
    }

    fn put(&mut self, key: &str, value: &str) -> Revision {
        self.commit(vec![put(key, value)])
    }

    fn compact(&mut self, revision: Revision) {
        self.commit(vec![Operation::Compact(revision)]);
        while self.machine.compactor().step(1 << 20).expect("a step") != Step::Idle {}
    }

    fn watch(&self, watch: Watch) -> Watcher {
        self.hub.watch(watch, None).expect("a watch")
    }

    /// Writes enough revisions to push all earlier ones out of the ring.
    fn flood(&mut self) -> Revision {
        for _ in 0..RING_REVISIONS_MAX / 512 + 1 {
            self.commit((0..512).map(|n| put(&format!("flood/{n}"), "")).collect());
        }
        self.machine.reader().view().revision
    }
}

fn put_op(key: &str, value: &str) -> Put {
    Put { key: key.to_owned().into(), value: value.to_owned().into(), ..Put::default() }
}

fn put(key: &str, value: &str) -> Operation {
    Operation::Put(put_op(key, value))
}

fn delete(key: &str) -> Delete {
    Delete { keys: KeyRange::key(key.to_owned()), prev_kv: false }
}

fn from(keys: KeyRange, start_revision: Revision) -> Watch {
    Watch { start_revision, ..Watch::new(keys) }
}

fn line(event: &WatchEvent) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let kv = &event.kv;
    let was = event.prev_kv.as_ref().map_or(String::new(), |was| format!(" was {}", text(&was.value)));
    match event.deleted {
        true => format!("-{}{was}", text(&kv.key)),
        false => format!("{}={}{was}", text(&kv.key), text(&kv.value)),
    }
}

/// Formats the next output of the watch. "nothing" means that none arrived within ten seconds.
async fn output(watcher: &mut Watcher) -> String {
    match tokio::time::timeout(Duration::from_secs(60), watcher.next()).await {
        Err(_) => "nothing".to_owned(),
        Ok(Ok(Output::Created(revision))) => format!("created {revision}"),
        Ok(Ok(Output::Progress(revision))) => format!("progress {revision}"),
        Ok(Ok(Output::Events { revision, events, more })) => {
            let lines: Vec<_> = events.iter().map(line).collect();
            format!("{revision}: {}{}", lines.join(" "), if more { " …" } else { "" })
        }
        Ok(Err(error)) => error.to_string(),
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_idle_only_once_it_has_sent_every_dispatched_event() {
    let mut store = Store::new().dispatching();
    store.put("a", "0");
    let mut watcher = store.watch(from(KeyRange::key("a"), 1));
    let progress = watcher.progress_request();

    assert_eq!(output(&mut watcher).await, "created 0");
    assert!(!progress.is_idle(), "it has yet to catch up");
    assert_eq!(output(&mut watcher).await, "2: a=0");
    assert_eq!(output(&mut watcher).await, "nothing");
    assert!(progress.is_idle());

    let revision = store.put("a", "1");
    while store.hub.dispatched() < revision {
        tokio::task::yield_now().await;
    }
    assert!(!progress.is_idle(), "an event is in its inbox");
    assert_eq!(output(&mut watcher).await, "3: a=1");
    assert!(!progress.is_idle(), "more parts of the revision could follow");
    assert_eq!(output(&mut watcher).await, "nothing");
    assert!(progress.is_idle());
}

#[tokio::test(start_paused = true)]
async fn a_watch_receives_its_keys_in_order_and_a_transaction_as_one_revision() {
    let mut store = Store::new().dispatching();
    store.put("a", "0");
    let mut key = store.watch(Watch::new(KeyRange::key("a")));
    let mut prefix = store.watch(Watch { prev_kv: true, ..Watch::new(KeyRange::prefix("a")) });
    let mut range = store.watch(Watch::new(KeyRange::interval("a", Some("b0".into()))));
    for watcher in [&mut key, &mut prefix, &mut range] {
        assert_eq!(output(watcher).await, "created 2");
    }
    let ops = vec![Op::Put(put_op("a", "1")), Op::Put(put_op("ab", "2")), Op::Put(put_op("b", "3"))];
    store.commit(vec![Operation::Txn(Txn { then_ops: ops, ..Txn::default() }), put("c", "4")]);
    store.commit(vec![Operation::Delete(delete("a")), put("a", "5")]);
    assert_eq!(output(&mut key).await, "3: a=1");
    assert_eq!(output(&mut key).await, "5: -a");
    assert_eq!(output(&mut key).await, "6: a=5");
    assert_eq!(output(&mut prefix).await, "3: a=1 was 0 ab=2");
    assert_eq!(output(&mut prefix).await, "5: -a was 1");
    assert_eq!(output(&mut prefix).await, "6: a=5");
    assert_eq!(output(&mut range).await, "3: a=1 ab=2 b=3");
    assert_eq!(output(&mut range).await, "5: -a");
    assert_eq!(output(&mut range).await, "6: a=5");
    assert_eq!(output(&mut key).await, "nothing");
}

#[tokio::test(start_paused = true)]
async fn filtered_events_are_left_out_and_progress_continues() {
    let mut store = Store::new().dispatching();
    let filter =
        Watch { no_put: true, progress_interval: Some(Duration::from_secs(1)), ..from(KeyRange::all(), 1) };
    let mut watcher = store.watch(filter);
    assert_eq!(output(&mut watcher).await, "created 0");
    store.put("a", "1");
    assert_eq!(output(&mut watcher).await, "progress 2");
    store.commit(vec![Operation::Delete(delete("a"))]);
    assert_eq!(output(&mut watcher).await, "3: -a");
    assert_eq!(output(&mut watcher).await, "progress 3");
    let mut silent = store.watch(Watch { no_put: true, no_delete: true, ..Watch::new(KeyRange::all()) });
    assert_eq!(output(&mut silent).await, "created 3");
    store.put("a", "2");
    silent.progress_request().send();
    assert!(output(&mut silent).await.starts_with("progress "));
    tokio::time::sleep(Duration::from_millis(1)).await;
    silent.progress_request().send();
    assert_eq!(output(&mut silent).await, "progress 4");
}

#[tokio::test(start_paused = true)]
async fn progress_is_reported_after_the_events_that_it_covers() {
    let mut store = Store::new().dispatching();
    let mut watcher = store.watch(Watch::new(KeyRange::all()));
    assert_eq!(output(&mut watcher).await, "created 1");
    tokio::time::timeout(Duration::from_millis(1), watcher.next())
        .await
        .expect_err("the watch is synced and has no output");
    store.put("a", "1");
    store.put("b", "2");
    tokio::time::sleep(Duration::from_millis(1)).await;
    watcher.progress_request().send();
    assert_eq!(output(&mut watcher).await, "2: a=1");
    assert_eq!(output(&mut watcher).await, "3: b=2");
    assert_eq!(output(&mut watcher).await, "progress 3");
}

#[tokio::test(start_paused = true)]
async fn a_future_start_revision_waits_and_a_compacted_one_is_refused() {
    let mut store = Store::new().dispatching();
    let mut future = store.watch(from(KeyRange::all(), 4));
    assert_eq!(output(&mut future).await, "created 1");
    for value in ["1", "2", "3", "4"] {
        store.put("a", value);
        tokio::time::sleep(Duration::from_millis(1)).await;
        future.progress_request().send();
        if value < "3" {
            assert!(output(&mut future).await.starts_with("progress"));
        }
    }
    assert_eq!(output(&mut future).await, "4: a=3");
    assert_eq!(output(&mut future).await, "5: a=4");
    store.compact(4);
    let mut gone = store.watch(from(KeyRange::all(), 3));
    assert_eq!(output(&mut gone).await, "revision 3 is compacted: the oldest readable one is 4");
    let mut kept = store.watch(Watch { prev_kv: true, ..from(KeyRange::all(), 4) });
    assert_eq!(output(&mut kept).await, "created 3");
    assert_eq!(output(&mut kept).await, "4: a=3", "the previous pair is compacted");
    assert_eq!(output(&mut kept).await, "5: a=4 was 3");
}

#[tokio::test(start_paused = true)]
async fn a_watch_reads_evicted_events_from_history_and_then_syncs() {
    let mut store = Store::new().dispatching();
    store.put("a", "1");
    let last = store.flood();
    let mut watcher = store.watch(from(KeyRange::key("a"), 2));
    assert_eq!(output(&mut watcher).await, "created 1");
    assert_eq!(output(&mut watcher).await, "2: a=1");
    assert_eq!(output(&mut watcher).await, "nothing");
    store.put("a", "2");
    assert_eq!(output(&mut watcher).await, format!("{}: a=2", last + 1));
}

#[tokio::test(start_paused = true)]
async fn a_watch_with_a_full_inbox_becomes_unsynced_and_loses_no_events() {
    let mut store = Store::new().dispatching();
    let mut slow = store.watch(Watch::new(KeyRange::prefix("a")));
    let mut quick = store.watch(Watch::new(KeyRange::prefix("a")));
    assert_eq!(output(&mut slow).await, "created 1");
    assert_eq!(output(&mut quick).await, "created 1");
    tokio::time::timeout(Duration::from_millis(1), slow.next())
        .await
        .expect_err("the watch is synced and has no output");
    for n in 0..1000 {
        let revision = store.commit(vec![put("a/1", &n.to_string()), put("b", "")]);
        assert_eq!(output(&mut quick).await, format!("{}: a/1={n}", revision - 1));
    }
    assert!(store.hub.buffered_bytes() <= INBOX_BYTES_MAX, "{}", store.hub.buffered_bytes());
    for n in 0..1000 {
        assert_eq!(output(&mut slow).await, format!("{}: a/1={n}", 2 + 2 * n));
    }
    store.put("a/2", "");
    assert_eq!(output(&mut slow).await, "2002: a/2=");
    drop((slow, quick));
    assert_eq!((store.hub.buffered_bytes(), store.hub.count()), (0, 0));
}

/// Starts a watch with `prev_kv`, then deletes 30 values of 100 KiB in one revision.
async fn watch_of_large_deletion(store: &mut Store) -> Watcher {
    let value = "v".repeat(100 << 10);
    for n in 0..30 {
        store.put(&format!("large/{n:02}"), &value);
    }
    let mut watcher = store.watch(Watch { prev_kv: true, ..Watch::new(KeyRange::prefix("large/")) });
    assert_eq!(output(&mut watcher).await, "created 31");
    let all = Delete { keys: KeyRange::prefix("large/"), prev_kv: false };
    assert_eq!(store.commit(vec![Operation::Delete(all)]), 32);
    store.put("large/", "again");
    watcher
}

#[tokio::test(start_paused = true)]
async fn previous_pairs_of_a_large_deletion_are_read_part_by_part() {
    let mut store = Store::new().dispatching();
    let mut watcher = watch_of_large_deletion(&mut store).await;
    let (mut keys, mut parts) = (Vec::new(), 0);
    loop {
        let Output::Events { revision: 32, events, more } = watcher.next().await.expect("a watch") else {
            panic!("expected delete events")
        };
        let bytes: usize = events.iter().map(wire_bytes).sum();
        assert!((1..PART_BYTES + (101 << 10)).contains(&bytes), "{bytes} bytes in a part");
        let known = events.iter().filter(|event| event.prev_kv.is_some()).count();
        assert_eq!(
            known,
            if parts == 0 { events.len() } else { 0 },
            "the previous pairs of later parts are compacted"
        );
        if parts == 0 {
            store.compact(32);
        }
        keys.extend(events.into_iter().map(|event| event.kv.key));
        parts += 1;
        if !more {
            break;
        }
        watcher.progress_request().send();
    }
    assert_eq!(
        keys,
        (0..30).map(|n| format!("large/{n:02}")).collect::<Vec<_>>(),
        "each key appears once, in order"
    );
    assert!(parts > 1);
    assert_eq!(output(&mut watcher).await, "33: large/=again", "progress follows the events that it covers");
    assert_eq!(output(&mut watcher).await, "progress 33");
}

#[tokio::test(start_paused = true)]
async fn next_is_cancel_safe() {
    let mut store = Store::new().dispatching();
    let mut watcher = watch_of_large_deletion(&mut store).await;
    let mut count = 0;
    loop {
        let polled = futures::poll!(Box::pin(watcher.next()));
        let next = match polled {
            Poll::Ready(next) => next,
            Poll::Pending => watcher.next().await,
        };
        let next = next.expect("a watch");
        let Output::Events { revision: 32, events, more } = next else {
            panic!("expected delete events: {next:?}")
        };
        count += events.len();
        if !more {
            break;
        }
    }
    assert_eq!(count, 30);
}

#[tokio::test(start_paused = true)]
async fn unread_watches_use_bounded_memory_and_an_active_reader_misses_nothing() {
    let mut store = Store::new().dispatching();
    let value = "v".repeat(32 << 10);
    let last = (0..20).map(|_| store.put("a", &value)).last();
    store.flood();
    let watches = EVENT_BYTES_MAX / HISTORY_BYTES + 20;
    let mut unread = Vec::new();
    for _ in 0..watches {
        let mut watcher = store.watch(from(KeyRange::key("a"), 2));
        assert_eq!(output(&mut watcher).await, "created 1");
        assert!(output(&mut watcher).await.starts_with("2: "));
        unread.push(watcher);
    }
    let held = store.hub.buffered_bytes();
    assert!((EVENT_BYTES_MAX / 2..EVENT_BYTES_MAX + HISTORY_BYTES).contains(&held), "{held} bytes are held");
    let mut read = unread.pop().expect("an unread watch");
    for revision in 3..=last.expect("at least one put") {
        assert!(output(&mut read).await.starts_with(&format!("{revision}: ")));
    }
    drop((unread, read));
    assert_eq!(store.hub.buffered_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_dispatcher_overtaken_by_the_ring_reads_history() {
    let mut store = Store::new();
    let mut watcher = store.watch(Watch::new(KeyRange::key("a")));
    assert_eq!(output(&mut watcher).await, "created 1");
    tokio::time::timeout(Duration::from_millis(1), watcher.next())
        .await
        .expect_err("the watch is synced and has no output");
    store.put("a", "1");
    let last = store.flood();
    let mut store = store.dispatching();
    assert_eq!(output(&mut watcher).await, "2: a=1");
    store.put("a", "2");
    assert_eq!(output(&mut watcher).await, format!("{}: a=2", last + 1));
}

#[tokio::test(start_paused = true)]
async fn watches_that_stall_while_catching_up_do_not_delay_others() {
    let mut store = Store::new().dispatching();
    let mut live = store.watch(Watch::new(KeyRange::key("a")));
    assert_eq!(output(&mut live).await, "created 1");
    store.put("a", "1");
    store.flood();
    assert_eq!(output(&mut live).await, "2: a=1");
    assert_eq!(output(&mut live).await, "nothing");
    let mut unread: Vec<_> =
        (0..HISTORY_READS_MAX * 3).map(|_| store.watch(from(KeyRange::key("a"), 2))).collect();
    let mut open = Vec::new();
    for watcher in &mut unread {
        assert_eq!(output(watcher).await, "created 1");
        let mut next = Box::pin(watcher.next());
        assert!(futures::poll!(&mut next).is_pending(), "the watch is reading history or awaiting a permit");
        open.push(next);
    }
    let mut read = store.watch(from(KeyRange::key("a"), 2));
    assert_eq!(output(&mut read).await, "created 1");
    assert_eq!(output(&mut read).await, "2: a=1", "an unread watch blocks no other watch");
    let revision = store.put("a", "2");
    store.flood();
    assert_eq!(output(&mut live).await, format!("{revision}: a=2"), "the dispatcher reads history too");
    for next in open {
        assert!(
            matches!(next.await, Ok(Output::Events { revision: 2, .. })),
            "a stalled watch resumes when it is polled again"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_needs_a_compacted_revision_ends_with_an_error() {
    let mut store = Store::new();
    let mut past = store.watch(Watch::new(KeyRange::key("a")));
    let mut future = store.watch(from(KeyRange::key("a"), RING_REVISIONS_MAX * 2));
    assert_eq!(output(&mut past).await, "created 1");
    assert_eq!(output(&mut future).await, "created 1");
    for watcher in [&mut past, &mut future] {
        tokio::time::timeout(Duration::from_millis(1), watcher.next())
            .await
            .expect_err("the watch is synced and has no output");
    }
    let last = store.flood();
    store.compact(last);
    let mut store = store.dispatching();
    let error = format!("revision 2 is compacted: the oldest readable one is {last}");
    assert_eq!(output(&mut past).await, error);
    store.flood();
    let revision = store.put("a", "2");
    assert!(revision >= RING_REVISIONS_MAX * 2);
    assert_eq!(output(&mut future).await, format!("{revision}: a=2"));
}

#[tokio::test(start_paused = true)]
async fn an_installed_snapshot_leaves_no_gap() {
    let mut store = Store::new().dispatching();
    let mut watcher = store.watch(Watch::new(KeyRange::all()));
    assert_eq!(output(&mut watcher).await, "created 1");
    store.put("a", "1");
    let mut other = Store::new();
    for (key, value) in [("a", "1"), ("a", "2"), ("b", "3")] {
        other.put(key, value);
    }
    let revision = other.machine.reader().view().revision;
    store.machine.replace(other.machine);
    store.hub.reset(revision);
    store.index = 3;
    for expected in ["2: a=1", "3: a=2", "4: b=3"] {
        assert_eq!(output(&mut watcher).await, expected);
    }
    store.put("c", "4");
    assert_eq!(output(&mut watcher).await, "5: c=4");
}

#[tokio::test(start_paused = true)]
async fn too_many_watches_are_refused_and_closing_the_hub_ends_them() {
    let store = Store::with_watches(1).dispatching();
    let mut watcher = store.watch(Watch::new(KeyRange::all()));
    let refused = store.hub.watch(Watch::new(KeyRange::all()), None).map(|_| ()).expect_err("one too many");
    assert!(matches!(&refused, Error::Overloaded { what, limit: 1, .. } if what == "limits.watches_max"));
    let too_frequent =
        Watch { progress_interval: Some(Duration::from_millis(99)), ..Watch::new(KeyRange::all()) };
    assert!(matches!(store.hub.watch(too_frequent, None), Err(Error::Invalid(_))));
    assert_eq!(output(&mut watcher).await, "created 1");
    let hub = store.hub.clone();
    let waits = tokio::spawn(async move { output(&mut watcher).await });
    tokio::time::sleep(Duration::from_millis(1)).await;
    hub.close(Error::ShuttingDown);
    assert_eq!(waits.await.expect("no panic"), "member is shutting down");
    assert!(matches!(store.hub.watch(Watch::new(KeyRange::all()), None), Err(Error::ShuttingDown)));
}

#[tokio::test(start_paused = true)]
async fn one_connection_cannot_take_every_watch() {
    let store = Store::with_watches(100);
    let take_all = |connection: Option<u64>| -> Vec<Watcher> {
        std::iter::from_fn(|| store.hub.watch(Watch::new(KeyRange::all()), connection).ok()).collect()
    };
    let (greedy, modest, program) = (take_all(Some(1)), take_all(Some(2)), take_all(None));
    assert_eq!([greedy.len(), modest.len(), program.len()], [75, RESERVE_WATCHES, 25 - RESERVE_WATCHES]);
    drop((modest, program));
    assert_eq!(take_all(Some(2)).len(), RESERVE_WATCHES, "only open watches count");
    assert_eq!(take_all(None).len(), 25, "the program may use the whole reserve");
}

#[test]
fn the_index_finds_exactly_the_subscriptions_that_match_a_key() {
    let store = Store::new();
    let mut index = index::Index::default();
    let ranges = [
        KeyRange::key("ab"),
        KeyRange::prefix("a"),
        KeyRange::prefix("ab"),
        KeyRange::all(),
        KeyRange::prefix(b"\xff".to_vec()),
        KeyRange::interval("aa", Some("ac".into())),
        KeyRange::interval("b", None),
    ];
    let subscriptions: Vec<_> =
        ranges.iter().map(|keys| store.hub.subscription(&Watch::new(keys.clone()))).collect();
    subscriptions.iter().for_each(|subscription| index.insert(subscription.clone()));
    for key in [&b"a"[..], b"ab", b"abc", b"b", b"", b"\xff\xff", b"zz"] {
        let mut found: Vec<_> = index.matching(key).map(|subscription| subscription.id).collect();
        found.sort_unstable();
        let expected: Vec<_> = subscriptions
            .iter()
            .filter(|subscription| subscription.watch.keys.contains(key))
            .map(|subscription| subscription.id)
            .collect();
        assert_eq!(found, expected, "{key:?}");
    }
    subscriptions.iter().for_each(|subscription| index.remove(subscription));
    assert!(index.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_watch_does_not_keep_its_request_in_memory() {
    let store = Store::new();
    let request = bytes::Bytes::from(b"ab and padding".to_vec());
    let _watcher = store.watch(Watch::new(KeyRange::interval(request.slice(..1), Some(request.slice(1..2)))));
    assert!(request.is_unique());
}

#[tokio::test(start_paused = true)]
async fn long_keys_are_bounded_and_do_not_lock_out_short_ones() {
    let store = Store::new();
    let long =
        || Watch::new(KeyRange::interval(vec![b'k'; SHORT_KEYS_BYTES + LONG_KEYS_BYTES_MAX / 64], None));
    let mut open: Vec<_> = (0..64).map(|_| store.watch(long())).collect();
    assert!(matches!(store.hub.watch(long(), None), Err(Error::Overloaded { .. })));
    assert!(store.hub.watch(Watch::new(KeyRange::key("short")), None).is_ok());
    drop(open.pop());
    assert!(store.hub.watch(long(), None).is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_wide_fan_out_is_bounded_and_loses_no_event() {
    let mut store = Store::new().dispatching();
    let key = |n: usize| format!("{n:04}");
    store.commit((0..1000).map(|n| put(&key(n), "")).collect());
    let mut watchers = Vec::new();
    for first in (0..200).chain([0]) {
        let mut watcher = store.watch(Watch::new(KeyRange::interval(key(first), None)));
        assert_eq!(output(&mut watcher).await, "created 1001");
        assert_eq!(output(&mut watcher).await, "nothing");
        watchers.push((first, watcher));
    }
    store.commit(vec![Operation::Delete(Delete { keys: KeyRange::prefix("0"), prev_kv: false })]);
    tokio::time::sleep(Duration::from_millis(1)).await;
    let [distinct, repeated] = [199, 200].map(|at: usize| watchers[at].1.progress_request().subscription);
    assert_eq!(distinct.inbox.lock().sync, subscription::SyncState::Unsynced { next: 1002 });
    assert_eq!(repeated.inbox.lock().sync, subscription::SyncState::Synced { from: 1002 });
    store.put("z", "1");
    for (first, mut watcher) in watchers {
        let deleted: Vec<_> = (first..1000).map(|n| format!("-{}", key(n))).collect();
        assert_eq!(output(&mut watcher).await, format!("1002: {}", deleted.join(" ")));
        assert_eq!(output(&mut watcher).await, "1003: z=1");
    }
}

#[tokio::test(start_paused = true)]
async fn unread_watches_do_not_each_hold_a_large_revision_from_history() {
    let mut store = Store::new().dispatching();
    store.put("a", &"v".repeat(1 << 20));
    store.flood();
    tokio::time::sleep(Duration::from_millis(1)).await;
    let bytes_max = EVENT_BYTES_MAX + OVERDRAFT_BYTES_MAX;
    let mut watchers: Vec<_> =
        (0..(bytes_max >> 20) + 10).map(|_| store.watch(from(KeyRange::key("a"), 2))).collect();
    let mut unread = Vec::new();
    for watcher in &mut watchers {
        assert_eq!(output(watcher).await, "created 1");
        let mut next = Box::pin(watcher.next());
        assert!(futures::poll!(&mut next).is_pending());
        unread.push(next);
    }
    // The paused clock advances only after all reads have finished.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(store.hub.buffered_bytes() <= bytes_max, "{}", store.hub.buffered_bytes());
    // Resume the watches in reverse order, so that those whose events were discarded read them again while
    // the budget is still full.
    for next in unread.into_iter().rev() {
        assert!(matches!(next.await, Ok(Output::Events { revision: 2, .. })));
    }
    assert_eq!(store.hub.buffered_bytes(), 0);
}

/// Starts a watch and polls it until it is synced.
async fn synced(store: &Store, watch: Watch) -> Watcher {
    let mut watcher = store.watch(watch);
    assert!(output(&mut watcher).await.starts_with("created "));
    assert_eq!(output(&mut watcher).await, "nothing");
    watcher
}

/// Discards everything in the overdraft. The budget must be full.
fn discard_overdraft(store: &Store) {
    drop(store.hub.budget().hold::<u8>(Arc::from([0]), OVERDRAFT_BYTES_MAX));
}

#[tokio::test(start_paused = true)]
async fn empty_inboxes_do_not_each_hold_a_large_revision() {
    let mut store = Store::new().dispatching();
    let _full = store.hub.budget().charge(EVENT_BYTES_MAX);
    let value = "v".repeat(1 << 20);
    let mut unread = Vec::new();
    for n in 0..(OVERDRAFT_BYTES_MAX >> 20) + 4 {
        let watcher = synced(&store, Watch::new(KeyRange::key(n.to_string()))).await;
        unread.push((watcher, n, store.put(&n.to_string(), &value)));
    }
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert!(store.hub.buffered_bytes() <= EVENT_BYTES_MAX + OVERDRAFT_BYTES_MAX);
    for (mut watcher, n, revision) in unread {
        assert!(output(&mut watcher).await.starts_with(&format!("{revision}: {n}=v")));
        assert_eq!(output(&mut watcher).await, "nothing");
    }
    assert_eq!(store.hub.buffered_bytes(), EVENT_BYTES_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_discarded_half_sent_revision_continues_where_it_stopped() {
    let mut store = Store::new().dispatching();
    let _full = store.hub.budget().charge(EVENT_BYTES_MAX);
    let mut watcher = synced(&store, Watch::new(KeyRange::prefix("k"))).await;
    let value = "v".repeat(PART_BYTES);
    let then_ops = ["k3", "k1", "k2"].map(|key| Op::Put(put_op(key, &value))).to_vec();
    store.commit(vec![Operation::Txn(Txn { then_ops, ..Txn::default() })]);
    assert!(output(&mut watcher).await.starts_with("2: k3="));
    discard_overdraft(&store);
    assert!(store.hub.buffered_bytes() < EVENT_BYTES_MAX + PART_BYTES);
    assert!(output(&mut watcher).await.starts_with("2: k1="), "from the ring");
    discard_overdraft(&store);
    store.flood();
    assert!(output(&mut watcher).await.starts_with("2: k2="), "from the history");
    assert_eq!(output(&mut watcher).await, "nothing");
}

#[tokio::test(start_paused = true)]
async fn pending_previous_pairs_are_counted_and_can_be_discarded() {
    let mut store = Store::new().dispatching();
    let _full = store.hub.budget().charge(EVENT_BYTES_MAX);
    let mut watcher = watch_of_large_deletion(&mut store).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    let mut next = Box::pin(output(&mut watcher));
    assert!(futures::poll!(&mut next).is_pending());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(store.hub.buffered_bytes() > EVENT_BYTES_MAX + PART_BYTES);
    discard_overdraft(&store);
    assert_eq!(store.hub.buffered_bytes(), EVENT_BYTES_MAX);
    assert!(next.await.starts_with("32: -large/00 was v"));
}

#[tokio::test(start_paused = true)]
async fn a_watch_without_fragments_reads_a_revision_in_one_part() {
    let mut store = Store::new().dispatching();
    let mut watcher = watch_of_large_deletion(&mut store).await;
    watcher.split_only_above(4 << 20);
    let next = watcher.next().await;
    assert!(matches!(next, Ok(Output::Events { events, more: false, .. }) if events.len() == 30));
}

/// An in-memory engine that reports slow reads, and counts the blocks that it returns.
#[derive(Default)]
struct SlowEngine {
    engine: MemoryEngine,
    blocks_read: AtomicUsize,
}

impl Engine for SlowEngine {
    fn get(&self, key: &[u8]) -> Result<Option<bytes::Bytes>, EngineError> {
        self.engine.get(key)
    }

    fn floor(&self, key: &[u8]) -> Result<Option<Pair>, EngineError> {
        self.blocks_read.fetch_add(1, Ordering::Relaxed);
        self.engine.floor(key)
    }

    fn scan(&self, from: &[u8], to: &[u8]) -> Pairs<'_> {
        Box::new(self.engine.scan(from, to).inspect(|_| {
            self.blocks_read.fetch_add(1, Ordering::Relaxed);
        }))
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        self.engine.write(batch)
    }

    fn has_slow_reads(&self) -> bool {
        true
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.engine.flush()
    }

    fn size(&self) -> u64 {
        self.engine.size()
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_read_of_one_previous_pair_runs_on_a_blocking_thread() {
    let engine = Arc::new(SlowEngine::default());
    let machine = StateMachine::open(engine).expect("an empty engine opens");
    let mut store = Store { hub: Hub::new(machine.reader(), ample(1)), machine, index: 0 }.dispatching();
    store.put("a", "1");
    let mut watcher = synced(&store, Watch { prev_kv: true, ..Watch::new(KeyRange::key("a")) }).await;
    store.put("a", "2");
    tokio::time::sleep(Duration::from_millis(1)).await;
    let mut next = Box::pin(output(&mut watcher));
    assert!(futures::poll!(&mut next).is_pending());
    assert_eq!(next.await, "3: a=2 was 1");
}

/// The number of blocks that other keys' changes fill in [`blocks_read_to_resume`].
const BUSY_BLOCKS: usize = 2000;

/// Restarts a store with 20,000 keys below `quiet/`, and resumes `count` watches behind many changes of other keys.
/// Returns the number of blocks that are read until each has received its event.
async fn blocks_read_to_resume(watch: Watch, count: usize) -> usize {
    let engine = Arc::new(SlowEngine::default());
    let machine = StateMachine::open(engine.clone()).expect("an empty engine opens");
    let mut store = Store { hub: Hub::new(machine.reader(), ample(count)), machine, index: 0 };

    let seen = store.commit((0..20_000).map(|number| put(&format!("quiet/{number}"), "")).collect());
    store.commit((0..BUSY_BLOCKS).map(|_| put("busy", &"x".repeat(4000))).collect());
    let changed = store.commit(vec![Operation::Delete(delete("quiet/7"))]);
    store.hub = Hub::new(store.machine.reader(), ample(count));

    engine.blocks_read.store(0, Ordering::Relaxed);
    let resume = async |_| {
        let mut watcher = store.watch(Watch { start_revision: seen + 1, ..watch.clone() });
        assert_eq!(output(&mut watcher).await, format!("created {seen}"));
        assert_eq!(output(&mut watcher).await, format!("{changed}: -quiet/7"));
    };
    futures::future::join_all((0..count).map(&resume)).await;
    engine.blocks_read.load(Ordering::Relaxed)
}

#[tokio::test]
async fn a_resumed_watch_of_a_few_keys_reads_only_its_own_events() {
    for keys in [KeyRange::key("quiet/7"), KeyRange::interval("quiet/7", Some("quiet/701".into()))] {
        assert_eq!(blocks_read_to_resume(Watch::new(keys), 50).await, 50);
    }
}

#[tokio::test]
async fn resumed_watches_of_a_large_prefix_together_read_less_than_one_scan() {
    let deletions = Watch { no_put: true, ..Watch::new(KeyRange::all()) };
    for watch in [Watch::new(KeyRange::prefix("quiet/")), deletions] {
        let blocks = blocks_read_to_resume(watch, 50).await;
        assert!(blocks < BUSY_BLOCKS / 4, "{blocks} blocks");
    }
}

/// Returns the keys in the next revision of a watch, and the number of its parts.
async fn keys_in_parts(watcher: &mut Watcher) -> (Vec<String>, usize) {
    let (mut keys, mut parts) = (Vec::new(), 0);
    loop {
        let Ok(Output::Events { events, more, .. }) = watcher.next().await else { panic!("expected events") };
        keys.extend(events.iter().map(|event| String::from_utf8_lossy(&event.kv.key[..6]).into_owned()));
        parts += 1;
        if !more {
            return (keys, parts);
        }
        // A report must not come between two parts.
        watcher.progress_request().send();
    }
}

#[tokio::test]
async fn a_revision_that_is_too_large_for_memory_is_read_in_parts() {
    let mut store = Store::new().dispatching();
    let names: Vec<_> = (0..900).map(|number| format!("d/{number:04}")).collect();
    store.commit(names.iter().map(|name| put(&format!("{name}{}", "x".repeat(8000)), "")).collect());
    let watched = ["d/", "d/0899", "other"].map(KeyRange::prefix);
    let [mut all, mut one, mut other] = watched.map(|keys| store.watch(Watch::new(keys)));
    for watcher in [&mut all, &mut one, &mut other] {
        assert_eq!(output(watcher).await, "created 901");
        assert!(futures::poll!(std::pin::pin!(watcher.next())).is_pending());
    }
    store.commit(vec![Operation::Delete(Delete { keys: KeyRange::prefix("d/"), prev_kv: false })]);
    store.put("other", "1");
    assert_eq!(output(&mut other).await, "903: other=1");
    assert!(store.hub.buffered_bytes() < 64 << 10, "nothing is read for a watch that is not polled");
    assert_eq!(keys_in_parts(&mut one).await, (vec!["d/0899".to_owned()], 1));
    let (keys, parts) = keys_in_parts(&mut all).await;
    assert!(keys == names && parts >= 7, "{} keys in {parts} parts", keys.len());
    assert!(output(&mut all).await.starts_with("progress 90"));
}

#[tokio::test(start_paused = true)]
async fn many_watches_of_a_large_revision_each_hold_a_small_part_of_it() {
    let machine = StateMachine::open(Arc::new(MemoryEngine::default())).expect("an empty engine opens");
    let bounds = Bounds::new(1000, 16 << 20);
    let mut store = Store { hub: Hub::new(machine.reader(), bounds), machine, index: 0 };
    store.commit((0..3000).map(|number| put(&format!("k{number:02000}"), "")).collect());
    let deletion =
        store.commit(vec![Operation::Delete(Delete { keys: KeyRange::prefix("k"), prev_kv: false })]);

    // Such a revision must not be split, although it is larger than a part.
    let then_ops = ["k1", "k2"].map(|key| Op::Put(put_op(key, &"v".repeat(1 << 20)))).to_vec();
    store.commit(vec![Operation::Txn(Txn { then_ops, ..Txn::default() })]);

    let mut watchers: Vec<_> = (0..50).map(|_| store.watch(from(KeyRange::prefix("k"), deletion))).collect();
    let mut first_bytes = 0;
    for watcher in &mut watchers {
        watcher.split_only_above(bounds.preferred_revision_bytes());
        output(watcher).await;
        let Ok(Output::Events { events, more: true, .. }) = watcher.next().await else { panic!("no part") };
        first_bytes += events.iter().map(wire_bytes).sum::<usize>();
    }
    assert!(first_bytes <= bounds.event_bytes, "{first_bytes}");

    while let Ok(Output::Events { more: true, .. }) = watchers[0].next().await {}
    let Ok(Output::Events { events, more, .. }) = watchers[0].next().await else { panic!("no events") };
    assert_eq!((events.len(), more), (2, false));
}
