//! `lease grant`, `revoke`, `keep-alive`, `ttl` and `list`. `owners` has what concerns users.

mod owners;

use std::{
    io::{self, Write},
    os::unix::ffi::OsStringExt,
    process::ExitCode,
    time::Duration,
};

use bytes::Bytes;
use quorate_client::api::LeaseApi;
use quorate_types::{
    Error, Grant, Granted, Header, KeptAlive, LeaseId, LeaseInfo, LeaseList, LeaseOwner, LeaseSummary,
    Revoked,
};
use tokio::time::{Instant, sleep_until};

use super::{
    Context, Failure,
    args::{LeaseCommand, OutputForm},
    note,
    output::{
        self, AnswerObject, LeaseObject, LeaseRevokeObject, LeaseSummaryObject, LeaseTtlObject, list_object,
    },
    signals::Signals,
};

/// How many times a lease is renewed per time to live.
const RENEWALS_PER_TTL: u32 = 3;

/// Longest pause between attempts to renew a lease while the cluster is unreachable.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Runs a subcommand of `lease`.
pub(super) async fn run(context: &mut Context<'_>, command: LeaseCommand) -> Result<ExitCode, Failure> {
    match command {
        LeaseCommand::Grant { ttl, id } => grant(context, ttl, id).await,
        LeaseCommand::Revoke { id: Some(id), .. } => revoke(context, id).await,
        LeaseCommand::Revoke { owner, .. } => {
            owners::revoke(context, owner.map_or(LeaseOwner::DeletedUser, LeaseOwner::User)).await
        }
        LeaseCommand::KeepAlive { id, once } => keep_alive(context, id, once).await,
        LeaseCommand::Ttl { id, keys, after } => {
            ttl(context, id, keys.then(|| after.into_vec().into())).await
        }
        LeaseCommand::List => list(context).await,
        LeaseCommand::Owners => owners::count(context).await,
    }
}

async fn grant(context: &mut Context<'_>, ttl: Duration, id: LeaseId) -> Result<ExitCode, Failure> {
    let answer = context.client.grant(Grant { id, ttl, session: false }, context.options()).await?;
    let object = |granted: Granted| LeaseTtlObject { id: granted.id, ttl_ms: granted.ttl.as_millis() };
    // Prints only the id, for use in scripts: `lease=$(quorate lease grant --ttl 30s)`.
    context.print_write(answer, object, |context, answer| writeln!(context.out, "{}", answer.result.id))?;
    Ok(ExitCode::SUCCESS)
}

async fn revoke(context: &mut Context<'_>, id: LeaseId) -> Result<ExitCode, Failure> {
    let answer = context.client.revoke(id, context.options()).await?;
    let object = |revoked: Revoked| LeaseRevokeObject { deleted: revoked.deleted };
    context.print_write(answer, object, |context, answer| {
        let (deleted, revision) = (count_keys(answer.result.deleted), answer.header.revision);
        writeln!(context.out, "revoked, {deleted} deleted, revision {revision}")
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Renews a lease until a signal arrives or the lease is gone (exit code 1). After the first
/// success, keeps retrying while the cluster is unreachable: a lease cannot expire without a
/// leader, and a new leader restarts its time to live.
async fn keep_alive(context: &mut Context<'_>, id: LeaseId, once: bool) -> Result<ExitCode, Failure> {
    let mut signals = Signals::new()?;
    let (mut options, mut renewed, mut last_failure) = (context.options(), false, None);
    loop {
        let sent = Instant::now();
        let answer = tokio::select! {
            answer = context.client.keep_alive(id, options.clone()) => answer,
            _ = signals.next() => return Ok(ExitCode::SUCCESS),
        };
        let pause = match answer {
            Ok(kept) => {
                let period = kept.ttl / RENEWALS_PER_TTL;
                options.timeout = Some(context.global.timeout.min(period));
                (renewed, last_failure) = (true, None);
                print_renewal(context, kept)?;
                context.out.flush()?;
                period
            }
            Err(error)
                if renewed
                    && !matches!(
                        error,
                        Error::LeaseNotFound(_) | Error::Invalid(_) | Error::Refused { .. }
                    ) =>
            {
                // Reports each kind of error once per outage, which may be long.
                if last_failure.replace(error.reason()) != Some(error.reason()) {
                    note(&error);
                }
                RETRY_INTERVAL.min(options.timeout.unwrap_or(RETRY_INTERVAL) / 2)
            }
            Err(error) => return Err(error.into()),
        };
        if once {
            return Ok(ExitCode::SUCCESS);
        }
        tokio::select! {
            () = sleep_until(sent + pause) => {}
            _ = signals.next() => return Ok(ExitCode::SUCCESS),
        }
    }
}

fn print_renewal(context: &mut Context<'_>, kept: KeptAlive) -> io::Result<()> {
    let KeptAlive { header, id, ttl } = kept;
    if context.global.output == OutputForm::Json {
        let object = LeaseTtlObject { id, ttl_ms: ttl.as_millis() };
        return output::json(context.out, &AnswerObject::new(header, object));
    }
    writeln!(context.out, "lease {id} renewed for {ttl:?}")
}

async fn ttl(context: &mut Context<'_>, id: LeaseId, keys_after: Option<Bytes>) -> Result<ExitCode, Failure> {
    let info = context.client.time_to_live(id, keys_after, context.options()).await?;
    if context.global.output == OutputForm::Json {
        let object = AnswerObject::new(info.header.clone(), LeaseObject::from(info));
        output::json(context.out, &object)?;
    } else {
        print_info(context.out, &info)?;
        note_if_truncated(&info);
    }
    Ok(ExitCode::SUCCESS)
}

fn print_info(out: &mut dyn Write, info: &LeaseInfo) -> io::Result<()> {
    let kind = if info.session { "session" } else { "lease" };
    let LeaseInfo { id, ttl, remaining, key_count, .. } = info;
    writeln!(out, "{kind} {id}: {remaining:.1?} left of {ttl:?}, {}", count_keys(*key_count))?;
    info.keys.iter().try_for_each(|key| writeln!(out, "{}", output::bytes(key)))
}

fn count_keys(count: u64) -> String {
    if count == 1 { "1 key".to_owned() } else { format!("{count} keys") }
}

fn note_if_truncated(LeaseInfo { keys, key_count, more, .. }: &LeaseInfo) {
    if *more {
        let shown = keys.len();
        note(format_args!("showing {shown} of {key_count} keys; pass the last one to --after for more"));
    }
}

async fn list(context: &mut Context<'_>) -> Result<ExitCode, Failure> {
    let (header, leases) = list_all(context).await?;
    let owners = owners::visible(context).await?;
    if context.global.output == OutputForm::Json {
        let leases = leases.into_iter().map(|lease| (lease, owners.get(&lease.id))).collect();
        output::json(context.out, &list_object::<LeaseSummaryObject, _>(header, "leases", leases))?;
    } else {
        let head = ["LEASE", "TTL", "KIND", "KEYS", "OWNER"];
        let columns = head.len() - usize::from(owners.is_empty());
        let rows = leases.iter().map(|lease| row(lease, owners.get(&lease.id))[..columns].to_vec());
        context.print_rows(&head[..columns], rows)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Fetches all pages of the list. Each page is linearizable, but the pages may be from different
/// revisions.
async fn list_all(context: &Context<'_>) -> Result<(Header, Vec<LeaseSummary>), Error> {
    let mut leases = Vec::new();
    loop {
        let after = leases.last().map_or(0, |lease: &LeaseSummary| lease.id);
        let LeaseList { header, leases: page, more } =
            context.client.leases(after, 0, context.options()).await?;
        leases.extend(page);
        if !more {
            return Ok((header, leases));
        }
    }
}

fn row(lease: &LeaseSummary, owner: Option<&LeaseOwner>) -> Vec<String> {
    let kind = if lease.session { "session" } else { "lease" };
    vec![
        lease.id.to_string(),
        format!("{:?}", lease.ttl),
        kind.to_owned(),
        lease.key_count.to_string(),
        owners::shown(owner),
    ]
}
