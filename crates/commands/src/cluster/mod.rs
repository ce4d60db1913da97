//! `status`, `health`, `members` and `hash`: query the members, and print each member's answer.

mod hash;
mod health;
mod liveness;
mod reach;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    process::ExitCode,
    time::Duration,
};

use quorate_client::{self as client, pb::v1};
use quorate_types::{Error, Header};
use serde::Serialize;

pub use self::reach::Survey;
pub(super) use self::{hash::hash, health::health, liveness::liveness};
use super::{
    Context, Failure,
    args::OutputForm,
    note,
    output::{self, ErrorObject, MemberObject, StatusObject, Unreachable, list_object},
};

/// How long `members` waits for a status, which only adds to the list.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// Each endpoint with its answer.
type Answers<T> = Vec<(String, Result<T, Error>)>;

/// The answers that are not errors.
fn successes<T>(answers: &Answers<T>) -> impl Iterator<Item = &T> {
    answers.iter().filter_map(|(_, answer)| answer.as_ref().ok())
}

/// One endpoint's element in the JSON array.
#[derive(Serialize)]
#[serde(untagged)]
enum Element<'a, T> {
    Answer(T),
    Unreachable(Unreachable<'a>),
}

/// Prints the answers, either as a JSON array with one `object` per answer, or as a table followed by any
/// errors.
fn print<'a, T, O: Serialize>(
    context: &mut Context<'_>,
    answers: &'a Answers<T>,
    object: impl Fn(&'a str, &'a T) -> O,
    table: impl Fn(&Answers<T>) -> String,
) -> io::Result<()> {
    if context.global.output == OutputForm::Json {
        let element = |(endpoint, answer): &'a (String, Result<T, Error>)| match answer {
            Ok(answer) => Element::Answer(object(endpoint, answer)),
            Err(error) => Element::Unreachable(Unreachable { endpoint, error: ErrorObject::new(error) }),
        };
        return output::json(context.out, &answers.iter().map(element).collect::<Vec<_>>());
    }
    writeln!(context.out, "{}", table(answers))?;
    print_errors(context.out, answers)
}

pub(super) async fn status(context: &mut Context<'_>, stages: bool) -> Result<ExitCode, Failure> {
    let answers = reach::rows(context).await;
    let object = |endpoint, status| StatusObject { endpoint, status };
    print(context, &answers, object, if stages { stages_table } else { status_table })?;
    if context.global.output != OutputForm::Json {
        print_outage(context.out, &answers)?;
        print_missing_voters(context.out, &answers)?;
        print_conflicts(context.out, &answers)?;
        print_sickness(context.out, &answers)?;
        print_timeout_advice(context.out, &answers)?;
        print_low_space(context.out, &answers)?;
        print_write_refusals(context.out, &answers)?;
        print_index(context.out, &answers)?;
        print_history_at_risk(context.out, &answers)?;
        print_failed_backups(context.out, &answers)?;
    }

    let clusters: BTreeSet<_> =
        successes(&answers).filter_map(|it| Some(it.header.as_ref()?.cluster_id)).collect();
    require_one(answers)?;
    if clusters.len() > 1 {
        return Err(Failure::other(Error::WrongCluster("the endpoints belong to different clusters".into())));
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the description of the conflict for which a member does not serve.
fn why_aside(status: &v1::StatusResponse) -> Option<&str> {
    let conflict = status.conflict.as_ref().filter(|conflict| !conflict.is_serving)?;
    Some(&conflict.description)
}

/// Describes the peer port that bypasses the credentials which a member requires, with the remedies.
pub(super) fn open_peer_port(status: &v1::StatusResponse) -> Option<String> {
    let v1::StatusResponse { id, open_peer_port: address, .. } = status;
    (!address.is_empty()).then(|| {
        format!(
            "member {id} uses {address} for peers without TLS, so anyone who reaches that port needs no credentials: \
             set peer_tls_cert, peer_tls_key and peer_tls_ca, or peer_network_trusted if only members can reach it"
        )
    })
}

fn print_outage(out: &mut dyn Write, answers: &Answers<v1::StatusResponse>) -> io::Result<()> {
    for status in successes(answers).filter(|status| status.leader_id == 0 && why_aside(status).is_none()) {
        writeln!(out, "member {} has no leader", status.id)?;
    }

    let mut statuses = successes(answers).peekable();
    if statuses.peek().is_some() && statuses.all(|status| !status.ready && status.conflict.is_none()) {
        writeln!(out, "none of these members is ready: the cluster may have no quorum")?;
    }
    Ok(())
}

/// Returns how many voters the members' `peers` ask for. While the list is being changed, the shorter one counts.
fn voters_listed<'a>(statuses: impl Iterator<Item = &'a v1::StatusResponse>) -> Option<u32> {
    statuses.map(|status| status.voters_listed).filter(|listed| *listed != 0).min()
}

/// A replica that has not joined is no member, so the table may have no row for it.
fn print_missing_voters(out: &mut dyn Write, answers: &Answers<v1::StatusResponse>) -> io::Result<()> {
    let reached = successes(answers).map(|status| status.voters_reached).max().unwrap_or(0);
    let listed = voters_listed(successes(answers)).unwrap_or(0);
    if reached < listed {
        writeln!(out, "`peers` asks for {listed} voters, and these members reach only {reached}")?;
    }
    Ok(())
}

/// All members need the same timeouts, so only the most distant one is shown.
fn print_timeout_advice(out: &mut dyn Write, answers: &Answers<v1::StatusResponse>) -> io::Result<()> {
    let advice = successes(answers).filter_map(|status| Some((status.id, status.timeout_advice.as_ref()?)));
    let farthest = advice.max_by_key(|(_, advice)| advice.round_trip_ms);
    farthest.map_or(Ok(()), |(id, advice)| writeln!(out, "member {id}: {}", advice.description))
}

fn print_conflicts(out: &mut dyn Write, answers: &Answers<v1::StatusResponse>) -> io::Result<()> {
    let mut conflicts =
        answers.iter().filter_map(|(at, answer)| Some((at, answer.as_ref().ok()?.conflict.as_ref()?)));
    conflicts.try_for_each(|(endpoint, conflict)| writeln!(out, "{endpoint}: {}", conflict.description))
}

fn print_sickness(out: &mut dyn Write, answers: &Answers<v1::StatusResponse>) -> io::Result<()> {
    let mut sick = successes(answers).filter_map(|status| Some((status.id, status.sickness.as_ref()?)));
    sick.try_for_each(|(id, sickness)| writeln!(out, "member {id} is sick: {}", sickness.description))
}

/// Prints which members are low on disk space, and whether writes are refused because of it.
fn print_low_space(out: &mut dyn Write, answers: &Answers<v1::StatusResponse>) -> io::Result<()> {
    let mut low = successes(answers).filter(|status| !status.low_space.is_empty());
    low.try_for_each(|status| match status.role() {
        v1::MemberRole::RoleLeader => writeln!(out, "writes that add data are refused: {}", status.low_space),
        _ => writeln!(out, "{}", status.low_space),
    })
}

/// All members report the same refusals, so only those of the member with the newest state are shown.
fn print_write_refusals(out: &mut dyn Write, answers: &Answers<v1::StatusResponse>) -> io::Result<()> {
    let mut refusals = newest(successes(answers)).into_iter().flat_map(|status| &status.write_refusals);
    refusals.try_for_each(|why| writeln!(out, "some writes are refused: {why}"))
}

/// Prints the cluster's limit on the index, once half of it is used.
fn print_index(out: &mut dyn Write, answers: &Answers<v1::StatusResponse>) -> io::Result<()> {
    let filling = newest(successes(answers)).filter(|status| status.index_bytes > status.index_bytes_max / 2);
    filling.map_or(Ok(()), |status| {
        let [used, max] = [status.index_bytes, status.index_bytes_max].map(output::size);
        writeln!(
            out,
            "the index takes {used} of {max}, which is the limit of member {}",
            status.index_limited_by
        )
    })
}

fn print_history_at_risk(out: &mut dyn Write, answers: &Answers<v1::StatusResponse>) -> io::Result<()> {
    if newest(successes(answers)).is_some_and(|status| status.history_at_risk) {
        writeln!(out, "the index or the disks are nearly full, so even recent history may be compacted")?;
    }
    Ok(())
}

/// Returns the status with the newest state. Among equals, it prefers the leader's.
fn newest<'a>(statuses: impl Iterator<Item = &'a v1::StatusResponse>) -> Option<&'a v1::StatusResponse> {
    statuses.max_by_key(|status| {
        (status.header.as_ref().map(|it| it.applied_index), status.leader_id == status.id)
    })
}

/// Prints the members whose last periodic backup failed.
fn print_failed_backups(out: &mut dyn Write, answers: &Answers<v1::StatusResponse>) -> io::Result<()> {
    for status in successes(answers) {
        let error = status.backups.as_ref().map_or("", |backups| &backups.error);
        if !error.is_empty() {
            writeln!(out, "the last backup of member {} failed: {error}", status.id)?;
        }
    }
    Ok(())
}

fn status_table(answers: &Answers<v1::StatusResponse>) -> String {
    let head = [
        "ENDPOINT", "ID", "ROLE", "TERM", "LEADER", "REVISION", "APPLIED", "COMMIT", "LAG", "LOG", "STATE",
        "FREE", "CLIENTS", "UP", "READY", "VERSION",
    ];
    let lag = lag_by_member(answers);
    let row = |(endpoint, answer): &(String, Result<v1::StatusResponse, Error>)| match answer {
        Ok(status) => status_row(endpoint, status, lag.get(&status.id)),
        Err(error) => vec![endpoint.clone(), "-".into(), reason(error)],
    };
    let first =
        ["ENDPOINT", "ID", "ROLE", "READY", "REVISION", "LAG", "STATE", "FREE", "UP", "CLIENTS", "VERSION"];
    output::ranked_table(&head, &first, answers.iter().map(row))
}

/// Says in one word why an endpoint has no answer.
fn reason(error: &Error) -> String {
    match error {
        Error::Connection { .. } if output::is_terminal() => "unreachable".to_owned(),
        _ => error.reason().to_owned(),
    }
}

fn stages_table(answers: &Answers<v1::StatusResponse>) -> String {
    let head = ["ENDPOINT", "ID", "STAGE", "COUNT", "MEAN", "P50", "P99", "MAX"];
    let rows = answers.iter().filter_map(|(endpoint, answer)| Some((endpoint, answer.as_ref().ok()?)));
    let rows = rows
        .flat_map(|(endpoint, status)| status.stages.iter().map(move |stage| (endpoint, status.id, stage)));
    let row = |(endpoint, id, stage): (&String, u64, &v1::status_response::Stage)| {
        let times = [stage.mean_us, stage.p50_us, stage.p99_us, stage.max_us].map(milliseconds);
        let named = [endpoint.clone(), id.to_string(), stage.name.clone(), stage.count.to_string()];
        named.into_iter().chain(times).collect()
    };
    output::table(&head, rows.map(row))
}

fn milliseconds(micros: u64) -> String {
    format!("{}.{:03} ms", micros / 1000, micros % 1000)
}

/// Returns each member's lag in log entries, as reported by the leader of the newest term.
fn lag_by_member(answers: &Answers<v1::StatusResponse>) -> BTreeMap<u64, u64> {
    let term = |status: &&v1::StatusResponse| status.header.as_ref().map_or(0, |header| header.term);
    let serving = successes(answers).filter(|status| why_aside(status).is_none());
    let leader = serving.filter(|status| status.leader_id == status.id).max_by_key(term);
    let Some(leader) = leader else { return BTreeMap::new() };
    let peers = leader.lag.iter().map(|lag| (lag.id, lag.entries));
    peers.chain([(leader.id, 0)]).collect()
}

fn status_row(endpoint: &str, status: &v1::StatusResponse, lag: Option<&u64>) -> Vec<String> {
    let header = status.header.clone().unwrap_or_default();
    let known = |id: u64| if id == 0 { "-".to_owned() } else { id.to_string() };
    vec![
        endpoint.to_owned(),
        status.id.to_string(),
        output::role(status.role()).to_owned(),
        header.term.to_string(),
        known(status.leader_id),
        header.revision.to_string(),
        header.applied_index.to_string(),
        status.commit_index.to_string(),
        lag.map_or("-".to_owned(), u64::to_string),
        output::size(status.log_bytes),
        output::size(status.state_bytes),
        output::size(status.free_disk_bytes),
        format!(
            "{}, {}",
            status.client_connections,
            output::size(status.client_bytes + status.watch_bytes + status.session_bytes)
        ),
        humantime::format_duration(Duration::from_secs(status.uptime_ms / 1000)).to_string(),
        if status.ready { "yes" } else { "no" }.to_owned(),
        match status.commit.as_str() {
            "" => status.version.clone(),
            commit => format!("{} ({commit})", status.version),
        },
    ]
}

pub(super) async fn members(context: &mut Context<'_>) -> Result<ExitCode, Failure> {
    let answer = context.client.members(context.options()).await?;
    let survey = Survey::take(context, &answer.members, STATUS_TIMEOUT.min(context.global.timeout)).await;
    require_one_cluster(&survey.rows())?;

    let stranded = unreached_by_leader(&answer.members, &survey);
    let mut unreachable: BTreeSet<_> = stranded.iter().map(|member| member.id).collect();
    if output::is_terminal() {
        let voters = answer.members.iter().filter(|member| member.voter && !member.client_addr.is_empty());
        unreachable.extend(voters.map(|member| member.id).filter(|id| survey.status_of(*id).is_none()));
    }

    print_list(context, answer.header, answer.members.clone(), &unreachable)?;
    for v1::Member { id, peer_addr, .. } in stranded {
        note(format_args!(
            "the leader has not reached member {id} at {peer_addr}: check that it runs, its --advertise-peer, the firewall and TLS"
        ));
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the members without a vote that have acknowledged nothing to the leader, and do not say that they
/// know it. One that is receiving a snapshot has acknowledged nothing either, but knows the leader.
fn unreached_by_leader<'a>(members: &'a [v1::Member], survey: &Survey<'_>) -> Vec<&'a v1::Member> {
    let leader = members.iter().find(|member| member.is_leader);
    let Some(leader) = leader.and_then(|leader| survey.status_of(leader.id)) else { return Vec::new() };

    let has_nothing = |id| leader.lag.iter().any(|lag| lag.id == id && lag.matched_index.is_none());
    let knows_leader = |id| survey.status_of(id).is_some_and(|own| own.leader_id != 0);
    let learners = members.iter().filter(|member| !member.voter && !member.is_expected);
    learners.filter(|member| has_nothing(member.id) && !knows_leader(member.id)).collect()
}

/// Prints a list of members, as JSON or as a table.
pub(super) fn print_members(
    context: &mut Context<'_>,
    header: Option<v1::Header>,
    members: Vec<v1::Member>,
) -> Result<(), Failure> {
    print_list(context, header, members, &BTreeSet::new())
}

fn print_list(
    context: &mut Context<'_>,
    header: Option<v1::Header>,
    members: Vec<v1::Member>,
    unreachable: &BTreeSet<u64>,
) -> Result<(), Failure> {
    if context.global.output == OutputForm::Json {
        let header = Header::from(header.unwrap_or_default());
        output::json(context.out, &list_object::<MemberObject, _>(header, "members", members))?;
    } else {
        writeln!(context.out, "{}", members_table(&members, unreachable))?;
        context.out.flush()?;
        if members.iter().filter(|member| !member.is_replica && member.replaces == 0).count() == 2 {
            note("a cluster of two voters stops if either does: add a third, or keep one as a read replica");
        }
    }
    Ok(())
}

fn members_table(members: &[v1::Member], unreachable: &BTreeSet<u64>) -> String {
    let row = |member: &v1::Member| {
        let leads = if member.is_leader { "leader" } else { "-" };
        let kind = kind(member) + if unreachable.contains(&member.id) { ", unreachable" } else { "" };
        let [id, kind, leads] = [member.id.to_string(), kind, leads.to_owned()];
        vec![id, kind, leads, member.peer_addr.clone(), member.client_addr.clone()]
    };
    output::table(&["ID", "KIND", "LEADS", "PEERS", "CLIENTS"], members.iter().map(row))
}

fn kind(member: &v1::Member) -> String {
    match member {
        v1::Member { voter: true, .. } => "voter".to_owned(),
        v1::Member { is_expected: true, .. } => "not started".to_owned(),
        v1::Member { is_replica: true, .. } => "read replica".to_owned(),
        v1::Member { replaces: 0, .. } => "catching up".to_owned(),
        v1::Member { replaces, .. } => format!("catching up, replaces {replaces}"),
    }
}

/// Fails if the endpoints serve different clusters, because the member list would describe only one of those.
fn require_one_cluster<T>(answers: &Answers<T>) -> Result<(), Error> {
    foreign_cluster(answers).map_or(Ok(()), Err)
}

/// Returns the error of the first endpoint that belongs to another cluster.
fn foreign_cluster<T>(answers: &Answers<T>) -> Option<Error> {
    let mut errors = answers.iter().filter_map(|(_, answer)| answer.as_ref().err());
    errors.find(|error| matches!(error, Error::WrongCluster(_))).cloned()
}

/// Prints the full errors of endpoints that did not answer. The table shows only their reason codes.
fn print_errors<T>(out: &mut dyn Write, answers: &Answers<T>) -> io::Result<()> {
    for (endpoint, answer) in answers {
        if let Err(error) = answer {
            let text = error.to_string().replace('\n', " ");
            let named = text.contains(endpoint.as_str());
            let name = if named { String::new() } else { format!("{endpoint}: ") };
            writeln!(out, "{name}{text}")?;
        }
    }
    Ok(())
}

/// Fails if no endpoint answered, or if the endpoints belong to different clusters. The error names all
/// unreachable endpoints. It has no JSON object, because the per-endpoint results were already printed.
fn require_one<T>(answers: Answers<T>) -> Result<(), Failure> {
    if let Some(error) = foreign_cluster(&answers) {
        return Err(Failure::already_printed(error));
    }
    if answers.iter().any(|(_, answer)| answer.is_ok()) {
        return Ok(());
    }
    let mut unreached = BTreeMap::new();
    for error in answers.into_iter().filter_map(|(_, answer)| answer.err()) {
        match error {
            Error::Connection { endpoint, why, .. } => unreached.insert(endpoint, why),
            error if error.refusal().is_some() => return Err(Failure { object: None, ..error.into() }),
            error => return Err(Failure::already_printed(error)),
        };
    }
    client::unreachable(&unreached).map_or(Ok(()), |error| Err(Failure::already_printed(error)))
}

#[cfg(test)]
mod tests;
