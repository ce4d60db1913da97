//! `health`: the state of the whole cluster as an exit code.

use std::process::ExitCode;

use quorate_client::pb::v1;
use serde_json::json;

use super::{Survey, newest, open_peer_port, require_one_cluster, voters_listed, why_aside};
use crate::{Context, Failure, OutputForm, output, success_if};

pub async fn health(context: &mut Context<'_>) -> Result<ExitCode, Failure> {
    let timeout = context.global.timeout;
    context.client.ready().timeout(timeout).await?;
    let members = context.client.members(context.options()).await?.members;
    let survey = Survey::take(context, &members, timeout / 2).await;
    let endpoints = survey.rows();
    require_one_cluster(&endpoints)?;

    let statuses = || members.iter().filter_map(|member| survey.status_of(member.id));
    let refusals = newest(statuses()).into_iter().flat_map(|status| &status.write_refusals);
    let mut problems: Vec<_> = refusals.map(|why| format!("some writes are refused: {why}")).collect();

    let voters = members.iter().filter(|member| member.voter).count();
    if let Some(listed) = voters_listed(statuses()).filter(|listed| voters < *listed as usize) {
        problems.push(format!(
            "`peers` asks for {listed} voters, and the cluster has only {voters}: start the missing replicas, or shorten the list"
        ));
    }

    for member in &members {
        let status = survey.status_of(member.id).cloned();
        problems.extend(problem(status).map(|problem| format!("member {} {problem}", member.id)));
    }
    for (endpoint, status) in endpoints {
        let why = status.as_ref().ok().and_then(why_aside);
        problems.extend(why.map(|why| format!("{endpoint} stands aside: {why}")));
    }

    // The cluster works, so an open port must not stop a rolling restart that waits for this command.
    let warnings: Vec<_> = statuses().filter_map(open_peer_port).collect();

    let healthy = format!("healthy: {0} of {0} members are ready", members.len());
    report(context, &problems, &warnings, &healthy, "degraded: the cluster has a quorum, but")
}

/// Prints the line `healthy`, or else the line `unhealthy` and the problems, and then the warnings. Returns the exit code,
/// which only the problems affect.
pub(super) fn report(
    context: &mut Context<'_>,
    problems: &[String],
    warnings: &[String],
    healthy: &str,
    unhealthy: &str,
) -> Result<ExitCode, Failure> {
    let is_healthy = problems.is_empty();
    let object = json!({ "healthy": is_healthy, "problems": problems, "warnings": warnings });
    let warnings =
        warnings.iter().map(|warning| format!("\nwarning: {warning}")).collect::<Vec<_>>().concat();

    output::unless_closed(match context.global.output {
        OutputForm::Json => output::json(context.out, &object),
        _ if is_healthy => writeln!(context.out, "{healthy}{warnings}"),
        _ => writeln!(context.out, "{unhealthy}\n  {}{warnings}", problems.join("\n  ")),
    })?;
    Ok(success_if(is_healthy))
}

fn problem(status: Option<v1::StatusResponse>) -> Option<String> {
    match status {
        None => Some("cannot be reached from here".to_owned()),
        Some(v1::StatusResponse { conflict: Some(conflict), .. }) => {
            Some(format!("reports a conflict: {}", conflict.description))
        }
        Some(v1::StatusResponse { sickness: Some(sickness), .. }) => {
            Some(format!("is sick: {}", sickness.description))
        }
        Some(status) if !status.ready => Some("is not ready".to_owned()),
        // A leader also refuses writes if its followers lack space.
        Some(status) if !status.low_space.is_empty() => Some(match status.role() {
            v1::MemberRole::RoleLeader => format!("refuses writes that add data: {}", status.low_space),
            _ => format!("lacks space: {}", status.low_space),
        }),
        Some(status) => {
            let failed = status.backups.filter(|backups| !backups.error.is_empty())?;
            Some(format!("has failed to make a backup: {}", failed.error))
        }
    }
}
