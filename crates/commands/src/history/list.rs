//! `history`: one line for each revision that has changed some keys.

use std::{io, process::ExitCode, time::Duration};

use quorate_types::{KeyRange, Revision, Watch};
use serde::Serialize;

use super::{
    Kept,
    command::undo_command,
    search::{Change, Search},
};
use crate::{
    Context, Failure, OutputForm,
    args::HistoryArgs,
    note,
    output::{self, AnswerObject, BytesField},
    progress::Progress,
    success_if,
    times::{TimeRange, Timeline, utc},
};

/// How much of a value a line shows.
const VALUE_BYTES_SHOWN: usize = 60;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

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
    let source = &context.source();
    let mut kept = Kept::read(source, &keys).await?;

    let is_json = context.global.output == OutputForm::Json;
    let value_bytes = if is_json { usize::MAX } else { VALUE_BYTES_SHOWN + 1 };
    let progress = &Progress::new(PROGRESS_INTERVAL);
    let search = Search { source, filter: Watch::new(keys.clone()), value_bytes, progress };

    // One more change shows whether the list is cut.
    let found = search.newest(kept.header.revision, &mut kept.oldest, limit.saturating_add(1)).await;
    progress.clear();
    let mut changes = found?;
    let more = changes.len() > limit;
    changes.truncate(limit);

    let code = success_if(!changes.is_empty());
    let timeline = Timeline::if_available(&context.client, context.options()).await;
    if is_json {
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
