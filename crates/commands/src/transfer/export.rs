//! Prints the pairs of one revision.

use std::{os::unix::ffi::OsStringExt, process::ExitCode};

use futures::TryStreamExt;
use quorate_types::{Consistency, KeyRange, Revision, Scan};
use serde::Serialize;
use serde_json::json;

use super::LeftOut;
use crate::{
    Context, Failure,
    args::ExportArgs,
    note,
    output::{self, BytesField},
    success_if,
    times::{Timeline, TypedTime, utc},
};

#[derive(Serialize)]
struct PairLine {
    #[serde(flatten)]
    key: BytesField,
    #[serde(flatten)]
    value: BytesField,
}

pub async fn export(context: &mut Context<'_>, args: ExportArgs) -> Result<ExitCode, Failure> {
    let revision = match args.time {
        Some(time) => revision_at(context, time).await?,
        None => args.revision,
    };
    let scan = Scan { keys: KeyRange::prefix(args.prefix.into_vec()), revision, keys_only: false };
    let mut answer = context.client.scan(scan, Consistency::default(), context.options()).await?;

    output::json(context.out, &json!({ "quorate_export": "begin" }))?;
    let (mut left_out, mut exported) = (LeftOut::default(), 0);
    while let Some(chunk) = answer.chunks.try_next().await? {
        for kv in chunk.into_iter().filter(|kv| left_out.admits(&kv.key, &kv.value, kv.lease != 0)) {
            output::json(
                context.out,
                &PairLine { key: BytesField("key", kv.key), value: BytesField("value", kv.value) },
            )?;
            exported += 1;
        }
    }
    output::json(context.out, &json!({ "quorate_export": "end" }))?;

    if exported + left_out.total() == 0 {
        note(if revision == 0 { "no key has this prefix" } else { "no key had this prefix then" });
    }
    left_out.report(exported);
    Ok(success_if(exported > 0))
}

/// Returns the newest revision that had certainly been written at a time, and says which one that is.
async fn revision_at(context: &Context<'_>, time: TypedTime) -> Result<Revision, Failure> {
    let timeline = Timeline::read(&context.client, context.options()).await?;
    let selection = timeline.select(time).map_err(Failure::usage)?;
    note(format_args!("exporting revision {}, for {}", selection.revision, utc(selection.unix_ms)));
    if let Some(left_out) = selection.left_out() {
        note(left_out);
    }
    Ok(selection.revision)
}
