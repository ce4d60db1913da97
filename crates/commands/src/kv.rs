//! `get`, `put`, `txn`, `scan` and `compact`.

use std::{
    ffi::OsStr,
    io::{self, IsTerminal, Read},
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::Path,
    process::ExitCode,
};

use futures::StreamExt;
use quorate_client::{
    api::{KvApi, LeaseApi},
    requests::{PutRequest, RangeRequest},
};
use quorate_types::{
    Error, KeyRange, KeyValue, Limit, OpResult, Range, RangeAnswer, RangeResult, Revision, Scan, Txn,
    TxnResult,
};

use super::{
    Context, Failure,
    args::{GetArgs, KeyArgs, OutputForm, PutArgs, ScanArgs, TxnArgs},
    evidence, hint, note,
    output::{self, AnswerObject, PairObject, PutObject, RangeObject, ScanEndObject, TxnObject},
    success_if, txn,
};

/// The maximum number of bytes read from standard input. It bounds memory use, and exceeds the members'
/// default request limit.
const STDIN_BYTES_MAX: usize = 64 << 20;

impl KeyArgs {
    pub(super) fn range(&self) -> KeyRange {
        let key = self.key.as_bytes().to_vec();
        match &self.range_end {
            _ if self.prefix => KeyRange::prefix(key),
            Some(end) => interval(key, end),
            None => KeyRange::key(key),
        }
    }
}

/// The keys from `start` up to `end`, which is excluded. An empty `end` means no upper bound.
fn interval(start: Vec<u8>, end: &OsStr) -> KeyRange {
    KeyRange::interval(start, (!end.is_empty()).then(|| end.as_bytes().to_vec().into()))
}

pub(super) async fn get(context: &mut Context<'_>, args: GetArgs) -> Result<ExitCode, Failure> {
    let consistency = context.global.consistency().map_err(Failure::usage)?;
    if args.raw && context.global.evidence {
        return Err(Failure::usage("--raw and --evidence cannot be combined: --raw prints only the value"));
    }
    let range = Range {
        revision: args.revision,
        limit: args.limit,
        sort_by: args.sort_by,
        descending: args.desc,
        keys_only: args.keys_only,
        count_only: args.count_only,
        min_mod_revision: args.min_mod_revision,
        max_mod_revision: args.max_mod_revision,
        min_create_revision: args.min_create_revision,
        max_create_revision: args.max_create_revision,
        ..Range::new(args.keys.range())
    };
    let request = RangeRequest::of_range(&context.client, range, consistency, context.options());
    let answer = request.await.map_err(with_remedy)?;
    let code = success_if(answer.result.count > 0 || args.missing_ok);
    if context.global.output == OutputForm::Json {
        let RangeAnswer { header, result, evidence } = answer;
        let result = RangeObject::new(result, args.keys_only);
        output::json(context.out, &AnswerObject::read(header, result, evidence))?;
    } else {
        print_range(context, &args, &answer.result)?;
        context.print_evidence(&evidence::describe_read(&answer.evidence))?;
        note_if_truncated(&answer.result, args.limit);
        if output::is_terminal() && !args.count_only {
            context.out.flush()?;
            explain(context, &args.keys, &answer.result.kvs).await;
        }
    }
    Ok(code)
}

/// Names the command that streams a range that is too large for `get`.
fn with_remedy(error: Error) -> Failure {
    let is_too_large = error.limit() == Some(Limit::WholeRangeBytes);
    let mut failure = Failure::from(error);
    if is_too_large {
        failure.message.push_str(" (`quorate scan` streams a range of any size)");
    }
    failure
}

/// Tells a person what the output of `get` does not show.
async fn explain(context: &Context<'_>, keys: &KeyArgs, found: &[KeyValue]) {
    match (found, keys.key.as_bytes().last()) {
        ([], Some(b'*')) => hint("no such key; instead of *, use --prefix"),
        ([], Some(b'/')) if !keys.prefix => {
            hint("no such key; for the keys that start with it, add --prefix")
        }
        ([], _) => hint("no such key"),
        ([kv], _) if kv.lease != 0 && context.global.output == OutputForm::Table => {
            if let Ok(lease) = context.client.time_to_live(kv.lease, None, context.options()).await {
                hint(format_args!("the key's lease has {} left", output::duration(lease.remaining)));
            }
        }
        _ => {}
    }
}

fn print_range(context: &mut Context<'_>, args: &GetArgs, result: &RangeResult) -> io::Result<()> {
    let is_range = args.keys.prefix || args.keys.range_end.is_some();
    if args.count_only {
        writeln!(context.out, "{}", result.count)
    } else if is_range || args.keys_only || context.global.output == OutputForm::Table {
        context.print_pairs(&result.kvs, args.keys_only)
    } else {
        let end: &[u8] = if args.raw { b"" } else { b"\n" };
        for kv in &result.kvs {
            context.out.write_all(&kv.value)?;
            context.out.write_all(end)?;
        }
        Ok(())
    }
}

/// Prints a note if the result is only one page, because of `--limit`.
fn note_if_truncated(result: &RangeResult, limit: u64) {
    let RangeResult { kvs, count, more } = result;
    let printed = kvs.len() as u64;
    if !more {
        return;
    }
    let remedy = if printed == limit { "" } else { "; use `quorate scan` for all of them" };
    note(format_args!("showing {printed} of {count} pairs{remedy}"));
}

pub(super) async fn put(context: &mut Context<'_>, args: PutArgs) -> Result<ExitCode, Failure> {
    if args
        .value
        .as_bytes()
        .strip_prefix(b"@")
        .is_some_and(|name| Path::new(OsStr::from_bytes(name)).is_file())
    {
        note("the value is stored as typed; to store a file, run `quorate put KEY - < FILE`");
    }
    let value = if args.value == "-" { read_stdin()? } else { args.value.into_vec() };
    let mut put = context.client.put(args.key.into_vec(), value).lease(args.lease);
    if args.prev_kv {
        put = put.prev_kv();
    }
    if let Some(id) = &context.global.request_id {
        put = put.request_id(id);
    }
    let put = args.guards.guards.into_iter().fold(put, PutRequest::guarded);
    let answer = match args.ttl {
        Some(ttl) => put.ttl(ttl).await?,
        None => put.await?,
    };
    context.print_write(answer, PutObject::from, |context, answer| {
        writeln!(context.out, "ok, revision {}", answer.header.revision)?;
        context.print_pairs(answer.result.as_slice(), false)
    })?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn compact(context: &mut Context<'_>, revision: Revision) -> Result<ExitCode, Failure> {
    let compacted = context.client.compact(revision, context.options()).await;
    let answer = compacted.map_err(|error| match error {
        // The replicated state machine rejected the revision, so retrying on another member would not help.
        Error::FutureRevision { .. } => Failure::not_retryable(&error),
        error => error.into(),
    })?;
    let print = |context: &mut Context<'_>, _: &_| writeln!(context.out, "compacted at revision {revision}");
    context.print_write(answer, |()| (), print)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn txn(context: &mut Context<'_>, args: TxnArgs) -> Result<ExitCode, Failure> {
    let options = context.guarded(args.guards);
    let txn = read_txn(args.text, args.json)?;
    let is_read = txn.is_read_only() && options.guards.is_empty();
    let answer = quorate_client::txn_with_all_pairs(&context.client, txn, options).await?;
    let succeeded = answer.result.succeeded;
    let description = match is_read {
        true => evidence::describe_read_only(&answer.header, &answer.write),
        false => evidence::describe_write(&answer.header, &answer.write),
    };
    context.print_described(answer, &description, TxnObject::from, |context, answer| {
        writeln!(context.out, "{}, revision {}", branch(&answer.result), answer.header.revision)?;
        print_results(context, &answer.result)
    })?;
    Ok(success_if(succeeded))
}

/// Names the branch of a transaction that was applied.
fn branch(result: &TxnResult) -> &'static str {
    if result.succeeded { "succeeded" } else { "compare failed" }
}

fn read_txn(argument: Option<String>, is_json: bool) -> Result<Txn, Failure> {
    let text = match argument {
        Some(path) if Path::new(&path).is_file() && !path.contains(char::is_whitespace) => {
            return Err(Failure::usage(format!("{path} is a file: to apply it, run `quorate txn < {path}`")));
        }
        Some(text) if text != "-" => text.into_bytes(),
        _ => read_stdin()?,
    };
    txn::read(&text, is_json).map_err(Failure::usage)
}

/// Prints one line per operation, followed by its pairs. The recursion is bounded by the server's nesting
/// limit.
fn print_results(context: &mut Context<'_>, result: &TxnResult) -> io::Result<()> {
    for op in &result.results {
        match op {
            OpResult::Put(prev_kv) => {
                writeln!(context.out, "put: ok")?;
                context.print_pairs(prev_kv.as_slice(), false)?;
            }
            OpResult::Delete(deleted) => {
                writeln!(context.out, "del: {} deleted", deleted.deleted)?;
                context.print_pairs(&deleted.prev_kvs, false)?;
            }
            OpResult::Range(range) => {
                let (count, printed) = (range.count, range.kvs.len());
                let cut = if range.more { format!(", showing {printed}") } else { String::new() };
                writeln!(context.out, "get: {count} found{cut}")?;
                context.print_pairs(&range.kvs, false)?;
            }
            OpResult::Txn(nested) => {
                writeln!(context.out, "txn: {}", branch(nested))?;
                print_results(context, nested)?;
            }
        }
    }
    Ok(())
}

pub(super) async fn scan(context: &mut Context<'_>, args: ScanArgs) -> Result<ExitCode, Failure> {
    let prefix = args.prefix.into_vec();
    let keys = match args.range_end {
        Some(end) => interval(prefix, &end),
        None => KeyRange::prefix(prefix),
    };
    let scan = Scan { keys, revision: args.revision, keys_only: args.keys_only };
    let consistency = context.global.consistency().map_err(Failure::usage)?;
    let mut answer = context.client.scan(scan, consistency, context.options()).await?;
    let (mut count, mut more) = (0, false);
    while let Some(chunk) = answer.chunks.next().await {
        let mut kvs = chunk?;
        let left = args.limit.map_or(u64::MAX, |limit| limit.get() - count);
        more = kvs.len() as u64 > left;
        kvs.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        count += kvs.len() as u64;
        print_chunk(context, kvs, args.keys_only)?;
        if more {
            break;
        }
    }
    if context.global.output == OutputForm::Json {
        let end = AnswerObject::read(answer.header, ScanEndObject { count, more }, answer.evidence);
        output::json(context.out, &end)?;
    } else {
        context.print_evidence(&evidence::describe_read(&answer.evidence))?;
        if more {
            note(format_args!("showing the first {count} pairs; there are more"));
        }
    }
    Ok(success_if(count > 0))
}

/// Prints a chunk as soon as it arrives. Each chunk is a separate table, which bounds memory.
fn print_chunk(context: &mut Context<'_>, kvs: Vec<KeyValue>, keys_only: bool) -> io::Result<()> {
    if context.global.output == OutputForm::Json {
        let pair = if keys_only { PairObject::key_only } else { PairObject::from };
        for kv in kvs {
            output::json(context.out, &pair(kv))?;
        }
    } else {
        context.print_pairs(&kvs, keys_only)?;
    }
    context.out.flush()
}

/// Reads all of standard input.
pub(super) fn read_stdin() -> Result<Vec<u8>, Failure> {
    if io::stdin().is_terminal() {
        note("reading from the terminal: end the input with Ctrl-D");
    }
    let mut bytes = Vec::new();
    let read = io::stdin().lock().take(STDIN_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|error| Failure::of_io(&error, format!("cannot read standard input: {error}")))?;
    if bytes.len() > STDIN_BYTES_MAX {
        return Err(Error::too_large(Limit::StandardInputBytes, STDIN_BYTES_MAX, bytes.len()).into());
    }
    Ok(bytes)
}
