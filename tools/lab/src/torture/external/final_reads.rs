//! Reads keys once more through the user's client, so that a lost write shows.
//!
//! Each server of another store is the first endpoint of one reader. A reader gets the other endpoints too, so that it can
//! follow a redirection to the leader. It is a new process, which has no cache and no connection to a former leader.
//!
//! A server that lacks something has `--client-timeout` to catch up. [`quorate_check::servers`] then finds its condition.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use quorate_check::history::{Action, FINAL_READS, Operation, Step, Text};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{Fleet, driver::Driver, instance::NoAnswer};
use crate::torture::{Part, quote::printable, recorder::Recorder, summary::Convergence};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

type Key = (Part, Text);

/// The elements of a list. Another key counts as one empty element if it exists.
type Elements = BTreeSet<String>;

/// A reader that has read every key.
struct Reader {
    driver: Driver,
    found: BTreeMap<Text, Elements>,
}

impl Fleet {
    /// Reads the keys that the run cannot read itself: those of another store, and lists, whose encoding is the client's.
    pub async fn final_reads(self: &Arc<Fleet>, recorder: &Arc<Recorder>) -> Convergence {
        let mut keys = Vec::from_iter(recorder.since(0, written_keys));
        keys.retain(|(part, _)| self.store.is_none() || *part == Part::Append);

        // Without any success, the run is void already.
        if keys.is_empty() || recorder.live().ok == 0 {
            return Convergence::Converged;
        }

        let numbers = self.roles.len() + 1..=self.last_client();
        let results = join_all(numbers.clone().map(|number| self.read_all(number, &keys, recorder))).await;
        let (mut readers, mut failures) = (Vec::new(), Vec::new());
        for (number, result) in numbers.zip(results) {
            match result {
                Ok(reader) => readers.push(reader),
                Err(why) => failures.push((number, why)),
            }
        }

        if readers.is_empty() {
            return Convergence::Unverified(failures.swap_remove(0).1);
        }
        // A correct follower may refuse all reads.
        for (number, why) in failures {
            let server = printable(&self.endpoints(number)[0]);
            recorder.not_checked(format!("the final state of the server {server}: {why}"));
        }

        let deadline = Instant::now() + self.program.timeout;
        let expected = expected_elements(&readers, recorder);
        join_all(readers.into_iter().map(|reader| reader.ask_again(&keys, &expected, deadline))).await;
        Convergence::Converged
    }

    async fn read_all(
        self: &Arc<Fleet>,
        number: usize,
        keys: &[Key],
        recorder: &Arc<Recorder>,
    ) -> Result<Reader, String> {
        let ended = || "the run ended before the final reads".to_owned();
        let instance = match self.try_launch(number).await {
            Ok(instance) => instance,
            Err(NoAnswer::FailedStart(why) | NoAnswer::Breach(why)) => return Err(why),
            Err(NoAnswer::Killed) => return Err(ended()),
        };

        let mut driver = Driver::new(self.clone(), instance, recorder.clone(), CancellationToken::new());
        driver.member = self.member_of(number as u64);

        let mut found = BTreeMap::new();
        for key in keys {
            match read(&mut driver, key).await {
                Some(elements) => drop(found.insert(key.1.clone(), elements)),
                None if self.aborted.is_cancelled() => return Err(ended()),
                None => {
                    return Err(format!(
                        "the final read of {} kept failing for --client-timeout; see client-{number}/log",
                        key.1
                    ));
                }
            }
        }
        Ok(Reader { driver, found })
    }
}

impl Reader {
    /// Reads the keys again in which something was missing, and ends the process. Each is read at least once more,
    /// because a gap proves a loss only if the server already had later writes.
    async fn ask_again(self, keys: &[Key], expected: &BTreeMap<Text, Elements>, deadline: Instant) {
        let Reader { mut driver, found } = self;

        for key in keys {
            let is_complete = |elements: &Elements| expected[&key.1].is_subset(elements);
            if is_complete(&found[&key.1]) {
                continue;
            }

            loop {
                let Some(elements) = read(&mut driver, key).await else { return driver.finish().await };
                if is_complete(&elements) || Instant::now() >= deadline {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        driver.finish().await;
    }
}

/// Returns what each server must have: all that any reader has found, and all that was acknowledged.
fn expected_elements(readers: &[Reader], recorder: &Recorder) -> BTreeMap<Text, Elements> {
    let mut expected: BTreeMap<Text, Elements> = BTreeMap::new();
    for (key, elements) in readers.iter().flat_map(|reader| &reader.found) {
        expected.entry(key.clone()).or_default().extend(elements.iter().cloned());
    }

    recorder.since(0, |operations| {
        for operation in operations.iter().filter(|operation| operation.is_ok()) {
            if let Action::Write { key, .. } = &operation.action {
                expected.entry(key.clone()).or_default().insert(String::new());
            }

            let Action::Txn { steps, .. } = &operation.action else { continue };
            for step in steps {
                if let Step::Append(key, element) = step {
                    expected.entry(key.clone()).or_default().insert(element.to_string());
                }
            }
        }
    });
    expected
}

/// Repeats a read until it succeeds, for up to the client's timeout.
async fn read(driver: &mut Driver, (part, key): &Key) -> Option<Elements> {
    let deadline = Instant::now() + driver.fleet.program.timeout;
    loop {
        if let Some(answer) = driver.read(*part, key, FINAL_READS).await {
            let exists = answer.value.flatten().map(|_| String::new());
            return Some(answer.lists.into_iter().flatten().flatten().chain(exists).collect());
        }

        if Instant::now() >= deadline || driver.fleet.aborted.is_cancelled() {
            return None;
        }
    }
}

/// Returns the keys that may have been written. A client that only takes locks need not be able to read.
fn written_keys(operations: &[Operation]) -> BTreeSet<Key> {
    let mut keys = BTreeSet::new();
    for operation in operations {
        let part = operation.part.as_deref().and_then(|name| name.parse::<Part>().ok());
        if let Some(part) = part.filter(|part| *part != Part::Lock) {
            keys.extend(operation.written_keys().into_iter().map(|key| (part, key.clone())));
        }
    }
    keys
}
