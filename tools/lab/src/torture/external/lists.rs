//! The workload `append`: transactions that read lists and append to them.

use std::sync::atomic::Ordering::Relaxed;

use quorate_check::history::{Action, Step, Text};
use rand::RngExt;

use super::{
    driver::Driver,
    protocol::{Answer, ListStep, Request},
};
use crate::torture::Part;

/// The number of lists that transactions choose from.
const LISTS: u32 = 3;

/// After this many transactions, the clients move on to new lists. That keeps the answers short at any rate.
const TRANSACTIONS_PER_GROUP: u64 = 60;

const STEPS_MAX: u32 = 4;

/// Runs one transaction of random steps.
pub async fn transact(driver: &mut Driver) {
    let group = driver.fleet.transactions.fetch_add(1, Relaxed) / TRANSACTIONS_PER_GROUP;

    let mut steps = Vec::new();
    for _ in 0..driver.rng.random_range(1..=STEPS_MAX) {
        let list = driver.rng.random_range(0..LISTS);
        let key = driver.key(Part::Append, format_args!("{group}/{list}"));
        if driver.rng.random() {
            steps.push(ListStep::Read { key });
        } else {
            steps.push(ListStep::Append { key, value: driver.unique_value() });
        }
    }
    driver.run(Part::Append, Request::Txn { steps: &steps }).await;
}

/// Translates a transaction, and its answer if that is `ok`, for the history.
pub fn action(steps: &[ListStep], answer: Option<&Answer>) -> Action {
    let mut found = answer.into_iter().flat_map(|answer| &answer.lists);
    let elements = |list: &Option<Vec<String>>| list.iter().flatten().map(|it| Text::from(&**it)).collect();

    let steps = steps.iter().map(|step| match step {
        ListStep::Read { key } => Step::List(Text::from(&**key), found.next().map(elements)),
        ListStep::Append { key, value } => Step::Append(Text::from(&**key), Text::from(&**value)),
    });
    Action::Txn { when: Vec::new(), steps: steps.collect(), applied: answer.map(|_| true) }
}
