//! `history`: one line for each revision that has changed some keys.

use std::{collections::VecDeque, io, process::ExitCode, time::Duration};

use bytes::Bytes;
use quorate_client::api::KvApi;
use quorate_types::{Consistency, Error, KeyRange, Range, Revision, SortBy, Watch, WatchEvent};
use serde::Serialize;

use super::{Kept, command::undo_command, events::Events};
use crate::{
    Context, Failure, OutputForm,
    args::HistoryArgs,
    note,
    output::{self, AnswerObject, BytesField},
    progress::Progress,
    success_if,
    times::{TimeRange, Timeline, utc},
};

/// Each span of revisions that is read is this many times longer than the one before.
const SPAN_GROWTH: u64 = 4;

/// How much of a value a line shows.
const VALUE_BYTES_SHOWN: usize = 60;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// What one revision has done to the selected keys.
struct Change {
    revision: Revision,
    puts: u64,
    deletes: u64,
    /// The lowest and the highest of the keys.
    first_key: Bytes,
    last_key: Bytes,
    /// The new value, if the change is a single put. Unless it is printed as JSON, this is only its beginning.
    value: Option<Bytes>,
}

#[derive(Serialize)]
struct HistoryObject {
    changes: Vec<ChangeObject>,
    more: bool,
    oldest_revision: Revision,
    oldest_time_ms: Option<u64>,
}

#[derive(Serialize)]
struct ChangeObject {
    revision: Revision,
    time: Option<TimeRange>,
    puts: u64,
    deletes: u64,
    #[serde(flatten)]
    key: BytesField,
    #[serde(flatten)]
    last_key: BytesField,
    #[serde(flatten)]
    value: Option<BytesField>,
}

pub async fn list(context: &mut Context<'_>, args: HistoryArgs) -> Result<ExitCode, Failure> {
    let keys = args.keys.range();
    let limit = if args.limit == 0 { usize::MAX } else { args.limit };
    let mut kept = Kept::read(context, &keys).await?;

    // One more change shows whether the list is cut.
    let progress = Progress::new(PROGRESS_INTERVAL);
    let found = newest_changes(context, &keys, &mut kept, limit.saturating_add(1), &progress).await;
    progress.clear();
    let mut changes = found?;
    let more = changes.len() > limit;
    changes.truncate(limit);

    let code = success_if(!changes.is_empty());
    let timeline = Timeline::if_available(&context.client, context.options()).await;
    if context.global.output == OutputForm::Json {
        let changes = changes.into_iter().map(|change| change.object(timeline.as_ref())).collect();
        let oldest_time_ms = timeline.as_ref().map(Timeline::oldest_ms);
        let history = HistoryObject { changes, more, oldest_revision: kept.oldest, oldest_time_ms };
        output::json(context.out, &AnswerObject::new(kept.header, history))?;
        return Ok(code);
    }

    print(context, &keys, &changes, timeline.as_ref())?;
    if more {
        note(format_args!("showing the newest {limit} changes; --limit 0 shows all"));
    }
    let time = timeline
        .map_or(String::new(), |timeline| format!(", and its times at {}", utc(timeline.oldest_ms())));
    note(format_args!("the kept history begins at revision {}{time}", kept.oldest));
    Ok(code)
}

/// Returns up to `limit` changes, newest first. Raises `kept.oldest` if the history is compacted meanwhile.
///
/// A watch runs only forwards, and sends every value. So this reads the newest `limit` revisions first, and then ever
/// longer spans before them.
async fn newest_changes(
    context: &Context<'_>,
    keys: &KeyRange,
    kept: &mut Kept,
    limit: usize,
    progress: &Progress,
) -> Result<Vec<Change>, Error> {
    let (mut changes, mut last, mut span) = (Vec::new(), kept.header.revision, limit as u64);
    let mut newest_put = None;

    while last >= kept.oldest && changes.len() < limit {
        // A long span across a quiet time would also fetch many of the changes before it. So the spans begin small again
        // at the newest put.
        if last < kept.header.revision && changes.is_empty() && newest_put.is_none() {
            newest_put = Some(newest_put_until(context, keys, last).await);
        }
        if let Some(put) = newest_put.filter(|put| (last.saturating_sub(span) + 1..=last).contains(put)) {
            span = (last - put).saturating_add((limit - changes.len()) as u64);
        }

        let first = kept.oldest.max(last.saturating_sub(span) + 1);
        progress.print(&format!("reading the revisions {first} to {last}"), false);

        let events = Events::new(context, Watch { start_revision: first, ..Watch::new(keys.clone()) });
        match changes_until(context, events, last, limit - changes.len()).await {
            Ok(found) => {
                changes.extend(found.into_iter().rev());
                let is_restart = newest_put.is_some_and(|put| (first..=last).contains(&put));
                span = if is_restart { limit as u64 } else { span.saturating_mul(SPAN_GROWTH) };
                last = first - 1;
            }
            Err(Error::Compacted { compacted, .. }) if compacted > kept.oldest => kept.oldest = compacted,
            Err(error) => return Err(error),
        }
    }
    Ok(changes)
}

/// Returns the highest mod revision of the keys at a revision, or 0 if there is none. It is only a hint, so an error
/// results in 0 too.
async fn newest_put_until(context: &Context<'_>, keys: &KeyRange, revision: Revision) -> Revision {
    let newest = Range {
        revision,
        sort_by: SortBy::ModRevision,
        descending: true,
        limit: 1,
        keys_only: true,
        ..Range::new(keys.clone())
    };
    let answer = context.client.range_with(newest, Consistency::default(), context.options()).await;
    answer.ok().and_then(|mut answer| answer.result.kvs.pop()).map_or(0, |pair| pair.mod_revision)
}

/// Returns the last `limit` changes up to the revision `last`, oldest first.
async fn changes_until(
    context: &Context<'_>,
    mut events: Events,
    last: Revision,
    limit: usize,
) -> Result<VecDeque<Change>, Error> {
    let is_json = context.global.output == OutputForm::Json;
    let value_bytes = if is_json { usize::MAX } else { VALUE_BYTES_SHOWN + 1 };

    let mut changes = VecDeque::<Change>::new();
    while let Some(part) = events.next_until(last).await? {
        for event in part.events {
            match changes.back_mut().filter(|change| change.revision == part.revision) {
                Some(change) => change.add(event),
                None => changes.push_back(Change::new(part.revision, &event, value_bytes)),
            }
        }
        if changes.len() > limit {
            changes.pop_front();
        }
    }
    Ok(changes)
}

fn print(
    context: &mut Context<'_>,
    keys: &KeyRange,
    changes: &[Change],
    timeline: Option<&Timeline>,
) -> io::Result<()> {
    let Some(newest) = changes.first() else {
        let is_folder = keys.single().is_some_and(|key| key.ends_with(b"/"));
        let advice = if is_folder { "; for the keys that start with it, add --prefix" } else { "" };
        note(format_args!("the kept history has no change of {}{advice}", output::keys(keys)));
        return Ok(());
    };

    let rows = changes.iter().map(|change| change.row(timeline));
    context.print_rows(&["REVISION", "TIME", "CHANGE", "KEY", "VALUE"], rows)?;
    context.out.flush()?;

    let command = undo_command(&context.global, &newest.revision.into(), keys);
    note(format_args!(
        "to undo the newest change, run `{command}`; for others, list their revisions with commas"
    ));
    Ok(())
}

impl Change {
    /// Copies the key and the value, because a slice would keep its whole response in memory.
    fn new(revision: Revision, WatchEvent { deleted, kv, .. }: &WatchEvent, value_bytes: usize) -> Change {
        let key = Bytes::copy_from_slice(&kv.key);
        Change {
            revision,
            puts: u64::from(!deleted),
            deletes: u64::from(*deleted),
            first_key: key.clone(),
            last_key: key,
            value: (!deleted).then(|| Bytes::copy_from_slice(&kv.value[..kv.value.len().min(value_bytes)])),
        }
    }

    fn add(&mut self, WatchEvent { deleted, kv, .. }: WatchEvent) {
        self.puts += u64::from(!deleted);
        self.deletes += u64::from(deleted);
        self.value = None;

        if kv.key < self.first_key {
            self.first_key = Bytes::copy_from_slice(&kv.key);
        } else if kv.key > self.last_key {
            self.last_key = Bytes::copy_from_slice(&kv.key);
        }
    }

    fn row(&self, timeline: Option<&Timeline>) -> Vec<String> {
        let time = timeline.map_or("-".to_owned(), |timeline| timeline.time_of(self.revision).to_string());
        let what = match (self.puts, self.deletes) {
            (1, 0) => "put".to_owned(),
            (0, 1) => "delete".to_owned(),
            (puts, 0) => format!("put {puts} keys"),
            (0, deletes) => format!("delete {deletes} keys"),
            (puts, deletes) => format!("put {puts}, delete {deletes}"),
        };

        let mut keys = output::bytes(&self.first_key);
        if self.last_key != self.first_key {
            keys = format!("{keys} ... {}", output::bytes(&self.last_key));
        }
        vec![
            self.revision.to_string(),
            time,
            what,
            keys,
            self.value.as_deref().map(beginning).unwrap_or_default(),
        ]
    }

    fn object(self, timeline: Option<&Timeline>) -> ChangeObject {
        ChangeObject {
            revision: self.revision,
            time: timeline.map(|timeline| timeline.time_of(self.revision)),
            puts: self.puts,
            deletes: self.deletes,
            key: BytesField("key", self.first_key),
            last_key: BytesField("last_key", self.last_key),
            value: self.value.map(|value| BytesField("value", value)),
        }
    }
}

/// Formats a value, and cuts a long one between two characters.
pub(super) fn beginning(value: &[u8]) -> String {
    if value.len() <= VALUE_BYTES_SHOWN {
        return output::bytes(value);
    }

    let shown = &value[..VALUE_BYTES_SHOWN];
    let cut_character = str::from_utf8(shown).err().filter(|error| error.error_len().is_none());
    let end = cut_character.map_or(shown.len(), |error| error.valid_up_to());
    format!("{}… (cut: see -o json)", output::bytes(&shown[..end]))
}
