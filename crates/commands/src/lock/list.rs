//! `locks`: the holders and waiters of all locks and elections.

use std::{collections::BTreeMap, ffi::OsString, os::unix::ffi::OsStringExt, process::ExitCode};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::{
    api::KvApi,
    recipes::lock::{queued_key, state_of},
};
use quorate_types::{Consistency, Error, Header, KeyRange, KeyValue, LockState, Range, Revision, Scan};
use serde::Serialize;

use super::{
    queue::{TimedEntry, TimedEntryObject},
    since::Departures,
    timeline_if,
};
use crate::{
    Context, Failure, OutputForm, hint, note,
    output::{self, AnswerObject, BytesField},
    times::Timeline,
};

/// How many reads run at once.
const READS_MAX: usize = 64;

/// The maximum number of entries whose values are requested with one read.
const RUN_ENTRIES_MAX: usize = 1000;

#[derive(Serialize)]
struct ListObject {
    locks: Vec<LockObject>,
}

#[derive(Serialize)]
struct LockObject {
    #[serde(flatten)]
    name: BytesField,
    entries: Vec<TimedEntryObject>,
    more: bool,
}

struct Lock {
    name: Bytes,
    entries: Vec<TimedEntry>,
    more: bool,
}

pub async fn list(context: &mut Context<'_>, prefix: OsString) -> Result<ExitCode, Failure> {
    let keys = KeyRange::prefix(prefix.clone().into_vec());
    let (header, locks) = loop {
        match read_locks(context, &keys).await {
            Err(Error::Compacted { .. }) => {}
            read => break read?,
        }
    };

    let timeline = timeline_if(context, !locks.is_empty()).await;
    let departures = match &timeline {
        Some(timeline) => Departures::read(context, &keys, &locks, timeline).await,
        None => Departures::default(),
    };
    let add_times = async |(name, queue): (Bytes, LockState)| {
        let entries = TimedEntry::all_with(context, &name, &queue, timeline.as_ref(), &departures).await;
        Lock { name, entries, more: queue.more }
    };
    let locks: Vec<_> = stream::iter(locks).map(&add_times).buffered(READS_MAX).collect().await;

    if context.global.output == OutputForm::Json {
        let locks = locks.into_iter().map(object).collect();
        output::json(context.out, &AnswerObject::new(header, ListObject { locks }))?;
    } else if locks.is_empty() {
        hint(if prefix.is_empty() {
            "no lock is held".to_owned()
        } else {
            format!("no lock's name starts with {prefix:?}")
        });
    } else {
        let rows = locks.iter().flat_map(|lock| rows(lock, timeline.as_ref()));
        context.print_rows(&["NAME", "STATE", "WHO", "MODE", "TOKEN", "LEASE", "SINCE"], rows)?;
        for lock in locks.iter().filter(|lock| lock.more) {
            note(format_args!("{} has more waiters", output::bytes(&lock.name)));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Reads the queues of all locks under a prefix at one revision, ordered by name.
async fn read_locks(
    context: &Context<'_>,
    prefix: &KeyRange,
) -> Result<(Header, Vec<(Bytes, LockState)>), Error> {
    let (header, runs) = find_entries(context, prefix).await?;

    let mut queues = BTreeMap::<Bytes, Vec<KeyValue>>::new();
    let mut reads = stream::iter(runs).map(|run| read_run(context, run, header.revision)).buffered(READS_MAX);
    while let Some(pairs) = reads.try_next().await? {
        for pair in pairs {
            if let Some(name) = lock_name(&pair, prefix) {
                queues.entry(name).or_default().push(pair);
            }
        }
    }

    let state = |(name, pairs): (Bytes, _)| (name.clone(), state_of(header.clone(), &name, pairs));
    let locks = queues.into_iter().map(state).collect();
    Ok((header.clone(), locks))
}

/// Returns ranges that contain all entries under a prefix, and no other key, so that no other value has to be read.
async fn find_entries(context: &Context<'_>, prefix: &KeyRange) -> Result<(Header, Vec<KeyRange>), Error> {
    let scan = Scan { keys: prefix.clone(), revision: 0, keys_only: true };
    let mut keys = context.client.scan(scan, Consistency::default(), context.options()).await?;

    let mut runs = Vec::new();
    while let Some(chunk) = keys.chunks.try_next().await? {
        let adjacent_entries = chunk.split(|pair| lock_name(pair, prefix).is_none());
        for run in adjacent_entries.flat_map(|entries| entries.chunks(RUN_ENTRIES_MAX)) {
            // The key is copied, because a slice would keep its whole chunk in memory.
            let start = Bytes::copy_from_slice(&run[0].key);
            runs.push(KeyRange::interval(start, KeyRange::key(run[run.len() - 1].key.clone()).end));
        }
    }
    Ok((keys.header, runs))
}

/// Returns the name of the lock in whose queue `pair` is, provided that the whole queue lies under the prefix.
fn lock_name(pair: &KeyValue, prefix: &KeyRange) -> Option<Bytes> {
    let name = queued_key(pair)?.name;
    let is_whole = prefix.start.len() <= name.len() + "/".len();
    (is_whole && !name.is_empty()).then_some(name)
}

/// Reads all pairs of a range, which large values can spread over several responses.
async fn read_run(
    context: &Context<'_>,
    mut keys: KeyRange,
    revision: Revision,
) -> Result<Vec<KeyValue>, Error> {
    let mut pairs = Vec::new();
    loop {
        let range = Range { revision, ..Range::new(keys.clone()) };
        let page = context.client.range_with(range, Consistency::default(), context.options()).await?.result;
        pairs.extend(page.kvs);

        let last = pairs.last().filter(|_| page.more);
        match last.and_then(|last| KeyRange::key(last.key.clone()).end) {
            Some(next) => keys.start = next,
            None => return Ok(pairs),
        }
    }
}

fn object(Lock { name, entries, more }: Lock) -> LockObject {
    LockObject {
        name: BytesField("name", name),
        entries: entries.into_iter().map(Into::into).collect(),
        more,
    }
}

fn rows(lock: &Lock, timeline: Option<&Timeline>) -> impl Iterator<Item = Vec<String>> {
    lock.entries.iter().map(move |entry| {
        let [state, token, mode, lease, value, _key, since] = entry.row(timeline);
        vec![output::bytes(&lock.name), state, value, mode, token, lease, since]
    })
}
