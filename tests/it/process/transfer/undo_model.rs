//! Compares `undo` with a model, while other clients write and a fault strikes.
//!
//! The model is a map that replays the events of a watch. The test knows the revisions of its own writes, so all other
//! revisions are those of `undo`. Each round names a list of revisions with gaps, and one of the ways to select keys.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::StreamExt;
use quorate_client::{Client, api::LeaseApi};
use quorate_types::{CallOptions, Grant, KeyRange, LeaseId, Op, Put, Revision, WatchUpdate};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::Value;
use tokio::{sync::watch, task::spawn_blocking};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::support::{
    NEVER, SOON, cli,
    cluster::{Cluster, Spec},
    random,
};

/// The keys below the prefix. A tenth as many lie outside of it.
const KEYS: u16 = 300;

/// Small transactions make `undo` take long enough for the faults.
const TXN_OPS: usize = 8;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Compaction,
    KilledLeader,
}

/// A value with its lease, or `None` for a missing key.
type State = Option<(Bytes, LeaseId)>;

/// All changes of each key, in order.
#[derive(Default)]
struct Model {
    changes: BTreeMap<Bytes, Vec<(Revision, State)>>,
    revision: Revision,
}

/// Makes random writes, and remembers their revisions.
struct Writer {
    client: Client,
    random: StdRng,
    prefix: String,
    /// The leases for new writes.
    leases: Vec<LeaseId>,
    revisions: BTreeSet<Revision>,
}

impl Writer {
    fn key(&self, number: u16) -> Bytes {
        let prefix = if number < KEYS { self.prefix.clone() } else { self.prefix.replace('/', "-outside/") };
        [prefix.as_bytes(), &number.to_be_bytes(), b"\xff"].concat().into()
    }

    /// There are few values, so that a key often gets its old one again.
    fn put(&mut self, number: u16) -> Op {
        let value = vec![self.random.random_range(253..=255); self.random.random_range(0..3)].into();
        let has_lease = self.random.random_ratio(1, 4);
        let lease = if has_lease { self.leases[self.random.random_range(0..self.leases.len())] } else { 0 };
        Op::Put(Put { key: self.key(number), value, lease, prev_kv: false })
    }

    /// Returns the revision of the write.
    async fn write(&mut self, ops: Vec<Op>) -> Revision {
        // The response to a deletion of nothing has the revision of another client's write.
        let counter = Op::put(self.prefix.replace('/', "-counter"), "");
        let txn = ops.into_iter().fold(self.client.txn().then(counter), |txn, op| txn.then(op));
        let revision = txn.await.unwrap().header.revision;
        self.revisions.insert(revision);
        revision
    }

    async fn fill(&mut self) {
        for numbers in Vec::from_iter(0..KEYS * 11 / 10).chunks(TXN_OPS - 1) {
            let present = Vec::from_iter(numbers.iter().filter(|_| self.random.random_ratio(4, 5)));
            let puts = present.into_iter().map(|number| self.put(*number)).collect();
            self.write(puts).await;
        }
    }

    /// Puts some keys, deletes some, or does one after the other. Returns the last revision.
    async fn change(&mut self, count: u16) -> Revision {
        let first = self.random.random_range(0..KEYS * 11 / 10);
        let puts = (first..first + count).map(|number| self.put(number)).collect();
        let deletes =
            (first..first + count).map(|number| Op::delete(KeyRange::key(self.key(number)))).collect();
        match self.random.random_range(0..3) {
            0 => self.write(puts).await,
            1 => self.write(deletes).await,
            _ => {
                self.write(puts).await;
                self.write(deletes).await
            }
        }
    }

    /// Makes the changes to undo, with other changes between them, and returns their revisions.
    async fn make_mistake(&mut self) -> BTreeSet<Revision> {
        let start = self.random.random_range(0..KEYS / 3);
        let most_keys = KeyRange::interval(self.key(start), Some(self.key(start + KEYS * 3 / 5)));
        let first = self.write(vec![Op::delete(most_keys)]).await;

        for _ in 0..self.random.random_range(10..30) {
            self.change(TXN_OPS as u16 - 1).await;
        }
        let later = self.revisions.range(first + 1..).filter(|_| self.random.random_ratio(2, 3));
        later.copied().chain([first]).collect()
    }
}

/// Feeds a model with all changes from now on.
async fn follow(client: &Client) -> (watch::Receiver<Model>, AbortOnDropHandle<()>) {
    let mut updates = client.watch(KeyRange::all()).await.unwrap();
    let (sender, model) = watch::channel(Model::default());
    let following = tokio::spawn(async move {
        while let Some(update) = updates.next().await {
            let WatchUpdate::Events { header, events } = update.unwrap() else { continue };
            sender.send_modify(|model| {
                model.revision = header.revision;
                for event in events {
                    let state = (!event.deleted).then_some((event.kv.value, event.kv.lease));
                    model.changes.entry(event.kv.key).or_default().push((header.revision, state));
                }
            });
        }
    });
    (model, AbortOnDropHandle::new(following))
}

/// What a round has done, apart from the changes in the model.
struct Round {
    selection: KeyRange,
    mistake: BTreeSet<Revision>,
    ended_lease: LeaseId,
    /// The revisions that the test has written.
    own: BTreeSet<Revision>,
    /// The newest revision when `undo` began.
    began: Revision,
    /// The keys that `undo` has listed as conflicts, or as left out.
    listed: BTreeSet<Bytes>,
}

type Change = (Revision, State);

impl Round {
    fn check(&self, key: &Bytes, changes: &[Change]) {
        let (earlier, during) = changes.split_at(changes.partition_point(|(at, _)| *at <= self.began));
        let (by_others, by_undo): (Vec<_>, Vec<_>) = during.iter().partition(|(at, _)| self.own.contains(at));
        let story = format!("{key:?} in {:?}: {changes:?}, of which undo wrote {by_undo:?}", self.mistake);

        let (target, must_be_listed) =
            if self.selection.contains(key) { self.expected(earlier) } else { (None, false) };
        let is_listed = self.listed.contains(key);
        assert!(is_listed || !must_be_listed, "not listed: {story}");
        assert!(target.is_some() || by_undo.is_empty(), "none of undo's business: {story}");
        assert!(
            !is_listed || must_be_listed || (target.is_some() && !by_others.is_empty()),
            "listed: {story}"
        );

        let Some((_, last_by_others)) = by_others.last() else {
            assert_eq!(state_after(changes), target.unwrap_or(state_after(earlier)), "{story}");
            return;
        };
        assert_eq!(state_after(changes), *last_by_others, "a later change is lost: {story}");
        if let Some(target) = target {
            let was_restored = !by_undo.is_empty() || by_others.iter().any(|(_, state)| *state == target);
            assert!(was_restored || is_listed, "neither restored nor listed: {story}");
        }
    }

    /// Returns the state that `undo` must write for a selected key, if any, and whether it must list the key.
    fn expected(&self, changes: &[Change]) -> (Option<State>, bool) {
        let is_named = |(at, _): &Change| self.mistake.contains(at);
        let Some(last) = changes.iter().rposition(is_named) else { return (None, false) };
        let first = changes[..last].iter().rposition(|change| !is_named(change)).map_or(0, |other| other + 1);
        let is_interleaved = changes[..first].iter().any(is_named);

        let (old, now) = (state_after(&changes[..first]), state_after(changes));
        if old == now || old == changes[last].1 {
            return (None, is_interleaved);
        }

        let lease = |state: &State| state.as_ref().map_or(0, |(_, lease)| *lease);
        let is_creation =
            |index: &usize| changes[*index].1.is_some() && state_after(&changes[..*index]).is_none();
        let creations = Vec::from_iter((first..changes.len()).filter(is_creation));
        let was_created_on_lease = creations.iter().any(|index| lease(&changes[*index].1) != 0);
        let is_claimed = match &old {
            None => was_created_on_lease || lease(&now) != 0,
            Some((_, 0)) => !creations.is_empty() && lease(&now) != 0,
            Some((_, own)) => {
                was_created_on_lease
                    || changes[first..].iter().any(|change| ![0, *own].contains(&lease(&change.1)))
            }
        };

        let has_later_change = last + 1 < changes.len();
        if is_claimed || has_later_change || lease(&old) == self.ended_lease {
            return (None, true);
        }
        (Some(old), is_interleaved)
    }
}

fn state_after(changes: &[Change]) -> State {
    changes.last().and_then(|(_, state)| state.clone())
}

fn listed_keys(lines: &[Value]) -> BTreeSet<Bytes> {
    use base64::{Engine, engine::general_purpose::STANDARD};

    lines
        .iter()
        .filter_map(|line| Some(STANDARD.decode(line["key_base64"].as_str()?).unwrap().into()))
        .collect()
}

/// Expands a list such as `3..5,8`.
fn expand(list: &str) -> BTreeSet<Revision> {
    let run = |run: &str| {
        let (first, last) = run.split_once("..").unwrap_or((run, run));
        first.parse::<Revision>().unwrap()..=last.parse().unwrap()
    };
    list.split(',').flat_map(run).collect()
}

async fn play(cluster: &mut Cluster, client: &Client, random: StdRng, fault: Fault) {
    let (mut model, _following) = follow(client).await;
    let mut leases = Vec::new();
    for _ in 0..3 {
        let grant = Grant { id: 0, ttl: NEVER, session: false };
        leases.push(client.grant(grant, CallOptions::default()).await.unwrap().result.id);
    }
    let prefix = format!("{fault:?}/");
    let mut writer =
        Writer { client: client.clone(), random, prefix: prefix.clone(), leases, revisions: BTreeSet::new() };

    writer.fill().await;
    let mistake = writer.make_mistake().await;
    let ended_lease = writer.leases.pop().unwrap();
    client.revoke(ended_lease, CallOptions::default()).await.unwrap();
    for _ in 0..10 {
        writer.change(2).await;
    }

    let mut undo = cli::command();
    undo.args(["undo", &Vec::from_iter(mistake.iter().map(u64::to_string)).join(","), &prefix]);
    let selection = match fault {
        Fault::Compaction => {
            undo.arg("--prefix");
            KeyRange::prefix(prefix)
        }
        Fault::KilledLeader => {
            // This is the first key with a number above 255.
            let end = format!("{prefix}\x01");
            undo.args(["--range-end", &end]);
            KeyRange::interval(prefix, Some(end.into()))
        }
    };
    undo.args(["-o", "json", "--timeout", "30s"]);
    undo.args(["--endpoints", &cluster.endpoints().join(",")]);
    let leader = cluster.leader().await;
    let undo = spawn_blocking(|| cli::finish(undo));

    // The other writes begin with undo's first one. Its plan is then complete, so they meet its conditions.
    let newest = *writer.revisions.last().unwrap();
    let begun = tokio::time::timeout(SOON, model.wait_for(|model| model.revision > newest)).await;
    let first_write = begun.expect("undo writes").unwrap().revision;
    let stop = CancellationToken::new();
    let writing = tokio::spawn({
        let stop = stop.clone();
        async move {
            while !stop.is_cancelled() {
                writer.change(3).await;
            }
            let end = writer.write(Vec::new()).await;
            (writer.revisions, end)
        }
    });
    match fault {
        Fault::Compaction => {
            drop(cluster.cli(&["compact", &first_write.to_string(), "--timeout", "30s"]).expect(0))
        }
        Fault::KilledLeader => cluster.kill(leader),
    }

    let undone = undo.await.unwrap();
    stop.cancel();
    let (own, end) = writing.await.unwrap();
    let lines =
        Vec::from_iter(undone.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    let round = Round { selection, mistake, ended_lease, own, began: newest, listed: listed_keys(&lines) };
    assert_eq!(undone.code, Some(i32::from(!round.listed.is_empty())), "{undone:?}");

    // The undo may have ended after the other writes.
    let printed = expand(lines.last().unwrap()["revisions"].as_str().unwrap());
    let end = end.max(*printed.last().unwrap());
    let model = model.wait_for(|model| model.revision >= end).await.unwrap();
    for (key, changes) in &model.changes {
        round.check(key, changes);
    }

    let by_undo = (newest + 1..=model.revision).filter(|revision| !round.own.contains(revision));
    assert_eq!(printed, by_undo.collect());
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_agrees_with_a_model_under_writers_a_compaction_and_a_killed_leader() {
    let mut random = random();
    let mut spec = Spec::stable_leader();
    spec.flags.extend(["--txn-ops-max".to_owned(), TXN_OPS.to_string()]);
    let mut cluster = Cluster::start(spec).await;
    let client = quorate_client::ClientBuilder::new(cluster.endpoints()).timeout(SOON).build().unwrap();

    for fault in [Fault::Compaction, Fault::KilledLeader] {
        play(&mut cluster, &client, StdRng::seed_from_u64(random.random()), fault).await;
    }
}
