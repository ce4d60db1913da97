//! Makes calls, and records them in the journal.

use std::time::Duration;

use bytes::Bytes;
use quorate_check::history::{Action, Found, Operation, Outcome, Seen, Text};
use quorate_client::{Client, api::KvApi, recipes::LockGuard};
use quorate_types::{CallOptions, Consistency, Error, Guard, KeyRange, KeyValue, Level, Put, Range, Route};

use super::SharedJournal;
use crate::{escaped::Escaped, playground::workload::COUNTER};

/// Longer values are cut. Only another client can write one, and a thousand copies of it would fill the memory.
const VALUE_BYTES_MAX: usize = 48;

/// A client that makes one call at a time.
pub struct Actor {
    journal: SharedJournal,
    part: Text,
    process: u64,
    session: u64,
    timeout: Duration,
}

impl Actor {
    /// Creates an actor. `part` labels its calls in the report.
    pub fn new(journal: &SharedJournal, part: &str, timeout: Duration) -> Actor {
        let number = journal.lock().next_number();
        Actor { journal: journal.clone(), part: part.into(), process: number, session: number, timeout }
    }

    /// Reads a key. A read at a specific member appears in the grid.
    pub async fn read(
        &mut self,
        client: &Client,
        key: &Text,
        how: Consistency,
    ) -> Result<Option<Text>, Error> {
        let cell = match how.route {
            Route::Member(member) => Some((how.level.name(), member)),
            _ => None,
        };
        let mut read = self.begin(Action::Read { key: key.clone(), found: None }, Some(how.level));
        self.journal.lock().waiting.extend(cell.map(|cell| (cell, read.call)));
        let answer = client.range_with(Range::new(KeyRange::key(bytes(key))), how, self.options()).await;
        let is_local = answer.as_ref().is_ok_and(|answer| answer.evidence.is_from_own_lease());
        let found = answer.map(|answer| {
            let found = answer.result.kvs.first().map(found);
            read.action = Action::Read { key: key.clone(), found: Some(found.clone()) };
            read.seen = Some(Seen::from(&answer));
            found
        });
        read.outcome = outcome(&found, false);
        let mut journal = self.journal.lock();
        read.ret = journal.now();
        journal.end_read(read, cell, is_local);
        Ok(found?.map(|found| found.value))
    }

    /// Sets a key.
    pub async fn write(&mut self, client: &Client, key: &Text, value: Text) -> Result<(), Error> {
        let put = put(key, &value);
        let write = self.begin(Action::Write { key: key.clone(), value }, None);
        let answer = client.put_with(put, self.options()).await;
        self.end_write(write, answer.map(|answer| Seen::from(&answer)))
    }

    /// Sets the counter. If that replaces anything but the last acknowledged write, the replaced value is recorded as a
    /// read. The checker thus sees another client's edit, even if no reader came in time.
    pub async fn count(&mut self, client: &Client, number: u64) -> Result<(), Error> {
        let (key, value) = (Text::from(COUNTER), Text::from(number.to_string()));
        let put = Put { prev_kv: true, ..put(&key, &value) };
        let write = self.begin(Action::Write { key: key.clone(), value }, None);
        let answer = client.put_with(put, self.options()).await;

        if let Ok(answer) = &answer {
            let replaced = answer.result.as_ref().map(found);
            let mut journal = self.journal.lock();
            let expected = journal.acknowledged().map(|write| write.revision);
            if replaced.as_ref().map(|found| found.mod_revision) != expected {
                // The read overlaps the write, so it needs a process of its own.
                let number = journal.next_number();
                let read = Operation {
                    index: number,
                    process: number,
                    session: number,
                    ret: journal.now(),
                    action: Action::Read { key, found: Some(replaced) },
                    outcome: Outcome::Ok,
                    level: Some(Level::Linearizable),
                    ..write.clone()
                };
                journal.end_read(read, None, false);
            }
        }
        self.end_write(write, answer.map(|answer| Seen::from(&answer)))
    }

    /// Takes a lock in the name of the actor's part.
    pub async fn lock(
        &mut self,
        client: &Client,
        name: &Text,
        ttl: Duration,
    ) -> Result<LockGuard<Client>, Error> {
        let acquire = |token| Action::Acquire { lock: name.clone(), token, sure_until: None };
        let mut call = self.begin(acquire(None), None);
        let lock = client.lock(bytes(name)).value(bytes(&self.part)).ttl(ttl).wait(self.timeout).await;
        call.action = acquire(lock.as_ref().ok().map(LockGuard::token));
        let seen = lock.as_ref().map(|lock| Seen::from(&lock.held().header));
        // A failed call may have been granted the lock without learning of it.
        let _ = self.end_write(call, seen.map_err(|error| Error::UnknownOutcome(error.to_string())));
        lock
    }

    /// Sets a key if the lock is still held. Returns false if the cluster refused, because the lock was lost.
    pub async fn write_guarded(
        &mut self,
        client: &Client,
        key: &Text,
        value: Text,
        lock: &Text,
        guard: Guard,
    ) -> Result<bool, Error> {
        let token = guard.fencing_token;
        let guarded = |done| Action::Guarded {
            lock: lock.clone(),
            token,
            key: key.clone(),
            value: value.clone(),
            done,
        };
        let mut write = self.begin(guarded(None), None);
        let options = CallOptions { guards: vec![guard], ..self.options() };
        let answer = match client.put_with(put(key, &value), options).await {
            Err(Error::LockLost { .. }) => Ok(None),
            answer => answer.map(|answer| Some(Seen::from(&answer))),
        };
        let done = answer.as_ref().ok().map(Option::is_some);
        write.action = guarded(done);
        self.end_write(write, answer.map(Option::unwrap_or_default))?;
        Ok(done == Some(true))
    }

    /// Starts an operation. A write is recorded at once, because a read may see it before it is answered.
    fn begin(&self, action: Action, level: Option<Level>) -> Operation {
        let mut journal = self.journal.lock();
        let now = journal.now();
        let operation = Operation {
            index: journal.next_number(),
            process: self.process,
            session: self.session,
            part: Some(self.part.clone()),
            call: now,
            ret: now,
            action,
            outcome: Outcome::Unknown("in progress".into()),
            level,
            seen: None,
        };
        if level.is_none() {
            journal.begin_write(operation.clone());
        }
        operation
    }

    fn end_write(&mut self, write: Operation, answer: Result<Seen, Error>) -> Result<(), Error> {
        let mut journal = self.journal.lock();
        let (ret, outcome, seen) = (journal.now(), outcome(&answer, true), answer.as_ref().ok().copied());
        let write = Operation { ret, outcome, seen, ..write };
        if write.is_unknown() {
            self.process = journal.next_number();
        }
        journal.end_write(write);
        answer.map(drop)
    }

    fn options(&self) -> CallOptions {
        CallOptions { timeout: Some(self.timeout), ..CallOptions::default() }
    }
}

fn outcome<T>(answer: &Result<T, Error>, is_write: bool) -> Outcome {
    answer.as_ref().err().map_or(Outcome::Ok, |error| Outcome::from_error(error, is_write))
}

/// Converts a pair. It leaves out the key's version, which counts writes that an excerpt may lack.
fn found(pair: &KeyValue) -> Found {
    let start = Escaped(pair.value.slice(..pair.value.len().min(VALUE_BYTES_MAX)));
    let ellipsis = if pair.value.len() > VALUE_BYTES_MAX { "…" } else { "" };
    Found { value: format!("{start}{ellipsis}").into(), mod_revision: pair.mod_revision, ..Found::default() }
}

fn put(key: &str, value: &str) -> Put {
    Put { key: bytes(key), value: bytes(value), ..Put::default() }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}
