//! `export` and `load`: keys and values as lines of JSON.
//!
//! An export has a first and a last line of its own, which show whether the file is complete.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::File,
    io::{self, BufRead, BufReader, Read},
    os::unix::ffi::OsStringExt,
    path::Path,
    process::ExitCode,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::TryStreamExt;
use quorate_client::api::KvApi;
use quorate_client::recipes::leave;
use quorate_types::{Consistency, Error, KeyRange, Op, Scan, Txn, input::text};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use crate::{
    Context, Failure, OutputForm, note,
    output::{self, BytesField},
    success_if,
};

/// The number of puts per transaction. It is lowered if the cluster finds one too large.
const BATCH_PAIRS: usize = 128;
const BATCH_BYTES: usize = 1 << 20;

#[derive(Serialize)]
struct PairLine {
    #[serde(flatten)]
    key: BytesField,
    #[serde(flatten)]
    value: BytesField,
}

pub(super) async fn export(context: &mut Context<'_>, prefix: OsString) -> Result<ExitCode, Failure> {
    let scan = Scan { keys: KeyRange::prefix(prefix.into_vec()), revision: 0, keys_only: false };
    let mut answer = context.client.scan(scan, Consistency::default(), context.options()).await?;
    output::json(context.out, &json!({ "quorate_export": "begin" }))?;
    let (mut found, mut exported) = (0, 0);
    while let Some(chunk) = answer.chunks.try_next().await? {
        found += chunk.len();
        for kv in chunk.into_iter().filter(|kv| kv.lease == 0) {
            output::json(
                context.out,
                &PairLine { key: BytesField("key", kv.key), value: BytesField("value", kv.value) },
            )?;
            exported += 1;
        }
    }
    output::json(context.out, &json!({ "quorate_export": "end" }))?;
    if found == 0 {
        note("no key has this prefix");
    } else if found > exported {
        note(format_args!(
            "left out {} of {found} keys, because they expire or belong to locks",
            found - exported
        ));
    }
    Ok(success_if(exported > 0))
}

pub(super) async fn load(context: &mut Context<'_>, file: &Path) -> Result<ExitCode, Failure> {
    let pairs = match file == Path::new("-") {
        true => read(&mut io::stdin().lock()),
        false => File::open(file)
            .map_err(|error| text::unreadable(file, &error))
            .and_then(|mut file| read(&mut file)),
    };
    let pairs =
        pairs.map_err(|why| Failure::usage(format!("{}: {why}; nothing was loaded", file.display())))?;
    let (mut loaded, mut batch_pairs) = (0, BATCH_PAIRS);
    while let Some((first, _)) = pairs.get(loaded) {
        let then_ops = batch(&pairs[loaded..], batch_pairs);
        let count = then_ops.len();
        match context.client.txn_with(Txn { then_ops, ..Txn::default() }, context.options()).await {
            Ok(_) => loaded += count,
            Err(Error::TooLarge { .. }) if count > 1 => batch_pairs = count / 2,
            Err(error) => {
                note(format_args!(
                    "stopped at {}, after {loaded} of {} keys",
                    output::bytes(first),
                    pairs.len()
                ));
                return Err(error.into());
            }
        }
    }
    // A session that stays open expires by itself.
    leave(Instant::now(), context.client.close_session()).await;
    match context.global.output {
        OutputForm::Json => output::json(context.out, &json!({ "loaded": loaded }))?,
        _ => writeln!(context.out, "{loaded} loaded")?,
    }
    Ok(ExitCode::SUCCESS)
}

fn batch(pairs: &[(Bytes, Bytes)], pairs_max: usize) -> Vec<Op> {
    let (mut puts, mut bytes) = (Vec::new(), 0);
    for (key, value) in pairs.iter().take(pairs_max) {
        bytes += key.len() + value.len();
        if bytes > BATCH_BYTES && !puts.is_empty() {
            break;
        }
        puts.push(Op::put(key.clone(), value.clone()));
    }
    puts
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a key and a value")]
struct Line {
    quorate_export: Option<Mark>,
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Mark {
    Begin,
    End,
}

/// Reads and checks a whole file.
fn read(input: &mut dyn Read) -> Result<Vec<(Bytes, Bytes)>, String> {
    let mut input = BufReader::new(text::Reader::new(BufReader::new(input)));
    if input.fill_buf().is_ok_and(|start| start.trim_ascii_start().starts_with(b"[")) {
        return Err(
            "it is a JSON array; convert Consul's export with `jq -c '.[] | {key, value_base64: .value}'`"
                .to_owned(),
        );
    }
    let lines = serde_json::Deserializer::from_reader(input);
    let (mut pairs, mut unended) = (BTreeMap::new(), 0);
    for (number, line) in (1..).zip(lines.into_iter::<Line>()) {
        let line =
            line.map_err(|error| format!("it is not in the form that `quorate export` writes: {error}"))?;
        if let Some(mark) = line.quorate_export {
            unended += if mark == Mark::Begin { 1 } else { -1 };
            continue;
        }
        let lacks = |name| format!("entry {number} needs either {name}, or base64 in {name}_base64");
        let key =
            decode(line.key, line.key_base64).filter(|key| !key.is_empty()).ok_or_else(|| lacks("key"))?;
        let value = decode(line.value, line.value_base64).ok_or_else(|| lacks("value"))?;
        if pairs.insert(key.clone(), value.clone()).is_some_and(|earlier| earlier != value) {
            return Err(format!("the key {} has two values", output::bytes(&key)));
        }
    }
    match pairs.len() {
        _ if unended != 0 => Err("the export is cut off: its first or last line is missing".to_owned()),
        0 => Err("it has no keys".to_owned()),
        _ => Ok(pairs.into_iter().collect()),
    }
}

fn decode(text: Option<String>, base64: Option<String>) -> Option<Bytes> {
    match (text, base64) {
        (Some(text), None) => Some(text.into()),
        (None, Some(encoded)) => STANDARD.decode(encoded).ok().map(Bytes::from),
        _ => None,
    }
}
