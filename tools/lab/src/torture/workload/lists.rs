//! Transactions that read lists and append to them, for Elle-style cycle detection.
//!
//! The store has no append operation. As in Jepsen's etcd test, an actor reads the lists, applies
//! its steps locally, and writes the result if no list has changed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_check::history::{Action, Condition, Expected, Seen, Step, Text, text};
use quorate_types::{Error, KeyRange, KeyValue, Level, Op, Range, Revision, Txn};
use rand::RngExt;

use super::{
    ActorList,
    actor::{Actor, bytes, compare},
    client::StoreClient,
};

/// The number of lists that transactions choose from.
const LISTS: u32 = 3;

/// How often lists are rotated, in seconds.
const LIST_PERIOD_S: u64 = 4;

pub fn add_actors(actors: &mut ActorList) {
    actors.add(append);
    actors.add(append);
    actors.add_without_session(append);
}

async fn append(mut actor: Actor) {
    while actor.next_turn().await {
        let prefix = actor.rotating_key(LIST_PERIOD_S, "");
        let steps = draw_steps(&mut actor, &prefix);
        let is_read = steps.iter().all(|step| matches!(step, Step::List(..)));
        let level = is_read.then_some(Level::Linearizable);

        let action = Action::Txn { when: Vec::new(), steps: steps.clone(), applied: None };
        let client = actor.client.clone();
        actor.record(action, level, transact(&client, &prefix, steps), complete).await;
    }
}

/// Generates one to three random steps, each a read or an append.
fn draw_steps(actor: &mut Actor, prefix: &str) -> Vec<Step> {
    let count = actor.rng.random_range(1..=3);
    let mut steps = Vec::new();

    for _ in 0..count {
        let key = Text::from(format!("{prefix}{}", actor.rng.random_range(0..LISTS)));
        let step = if actor.rng.random_bool(0.5) {
            Step::List(key, None)
        } else {
            Step::Append(key, actor.unique_value())
        };
        steps.push(step);
    }
    steps
}

/// The answer to a transaction.
struct Transacted {
    seen: Seen,
    when: Vec<Condition>,
    /// The steps with their results. `None` if a condition did not hold.
    steps: Option<Vec<Step>>,
}

fn complete(transacted: &Transacted, action: &mut Action) -> Seen {
    if let Action::Txn { when, steps, applied } = action {
        when.clone_from(&transacted.when);
        *applied = Some(transacted.steps.is_some());
        if let Some(completed) = &transacted.steps {
            steps.clone_from(completed);
        }
    }
    transacted.seen
}

#[derive(Clone, PartialEq, Default)]
struct List {
    elements: Vec<Text>,
    mod_revision: Revision,
}

type Lists = BTreeMap<Text, List>;

async fn transact(client: &StoreClient, prefix: &str, steps: Vec<Step>) -> Result<Transacted, Error> {
    let range = Range::new(KeyRange::prefix(bytes(prefix)));
    let answer = client.range(range, Level::Linearizable.into()).await?;
    let before: Lists = answer.result.kvs.iter().map(|kv| (text(&kv.key), parse(kv))).collect();

    let mut after = before.clone();
    let steps: Vec<Step> = steps.into_iter().map(|step| apply(&mut after, step)).collect();

    // A transaction that only reads is complete, because one range read saw all lists at one revision.
    if after == before {
        return Ok(Transacted { seen: answer.seen, when: Vec::new(), steps: Some(steps) });
    }

    let when = unchanged(&before, &steps);
    let compares = when.iter().map(compare).collect();
    let txn = Txn { compares, then_ops: changes(&before, &after), ..Txn::default() };
    let answer = client.txn(txn).await?;

    let steps = answer.result.succeeded.then_some(steps);
    Ok(Transacted { seen: Seen::from(&answer.header), when, steps })
}

fn parse(kv: &KeyValue) -> List {
    let elements = String::from_utf8_lossy(&kv.value).split(' ').map(Text::from).collect();
    List { elements, mod_revision: kv.mod_revision }
}

/// Applies a step to the local lists, and returns it with its result.
fn apply(lists: &mut Lists, step: Step) -> Step {
    match step {
        Step::List(key, _) => {
            let elements = lists.get(&key).map(|list| list.elements.clone()).unwrap_or_default();
            Step::List(key, Some(elements))
        }
        Step::Append(key, element) => {
            lists.entry(key.clone()).or_default().elements.push(element.clone());
            Step::Append(key, element)
        }
        step => step,
    }
}

/// Returns conditions asserting that none of the lists used by the steps has changed since it was
/// read.
fn unchanged(before: &Lists, steps: &[Step]) -> Vec<Condition> {
    let key = |step: &Step| match step {
        Step::Read(key, _) | Step::Write(key, _) | Step::List(key, _) | Step::Append(key, _) => key.clone(),
    };
    let keys: BTreeSet<Text> = steps.iter().map(key).collect();
    let condition = |key: Text| {
        let revision = before.get(&key).map_or(0, |list| list.mod_revision);
        Condition { key, expected: Expected::ModRevision(revision) }
    };
    keys.into_iter().map(condition).collect()
}

/// Returns a put for each list that has changed.
fn changes(before: &Lists, after: &Lists) -> Vec<Op> {
    let changed = after.iter().filter(|(key, list)| before.get(*key) != Some(list));
    changed.map(|(key, list)| Op::put(bytes(key), bytes(&list.elements.join(" ")))).collect()
}
