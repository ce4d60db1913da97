//! The members, each with its own status or the reason why it gave none.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use axum::{Router, extract::State, routing::get};
use futures::future::join_all;
use parking_lot::Mutex;
use quorate_client::{Client, pb::v1};
use quorate_types::{CallOptions, Error, MemberRole, NodeId};
use serde::Serialize;

use crate::server::{Exact, Problem};

/// A member that takes longer to answer counts as unreachable.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

struct Roster {
    client: Client,
    /// The last list of members that the cluster gave, so that the page can name them while all are down.
    members: Mutex<Vec<v1::Member>>,
}

/// An address, and what it answered.
type Answer = (String, Result<v1::StatusResponse, Error>);

/// A member, or an endpoint at which no member of this cluster is known.
#[derive(Default, Serialize)]
struct Row {
    id: Option<NodeId>,
    address: String,
    is_voter: bool,
    status: Option<Status>,
    error: Option<String>,
}

#[derive(Serialize)]
struct Status {
    role: &'static str,
    is_ready: bool,
    has_leader: bool,
    /// The time since the member heard from the leader, or the leader from a quorum.
    contact_age_ms: Option<u64>,
    term: u64,
    revision: u64,
    /// The number of log entries that the member lacks, according to the leader.
    lag: Option<u64>,
    keys: u64,
    state_bytes: u64,
    log_bytes: u64,
    free_disk_bytes: u64,
    client_connections: u64,
    uptime_ms: u64,
    version: String,
    warnings: Vec<String>,
}

pub(super) fn router(client: Client) -> Router {
    Router::new()
        .route("/members", get(list))
        .with_state(Arc::new(Roster { client, members: Mutex::default() }))
}

async fn list(State(roster): State<Arc<Roster>>) -> Result<Exact<Vec<Row>>, Problem> {
    let client = &roster.client;
    match client.members(options()).await {
        Ok(answer) => *roster.members.lock() = answer.members,
        // The members answer, but not to this user, and would refuse their statuses too.
        Err(error) if error.refusal().is_some() => return Err(error.into()),
        Err(_) => {}
    }

    let members = roster.members.lock().clone();
    // Both kinds of address are asked: the advertised ones may be unreachable from here, as behind a tunnel.
    let advertised = members.iter().map(|member| member.client_addr.clone());
    let addresses: BTreeSet<_> =
        advertised.filter(|address| !address.is_empty()).chain(client.endpoints()).collect();
    let answers = join_all(addresses.into_iter().map(|address| ask(client, address))).await;
    Ok(Exact(rows(&members, &answers)))
}

fn options() -> CallOptions {
    CallOptions { timeout: Some(ANSWER_TIMEOUT), ..CallOptions::default() }
}

async fn ask(client: &Client, address: String) -> Answer {
    let status = client.status(&address, options()).await;
    (address, status)
}

fn rows(members: &[v1::Member], answers: &[Answer]) -> Vec<Row> {
    let strangers = answers.iter().filter_map(|(address, answer)| {
        let error = answer.as_ref().err()?;
        // Any other failing endpoint may be a second name of a member that has its row already.
        let is_stranger = members.is_empty() || matches!(error, Error::WrongCluster(_));
        let is_listed = members.iter().any(|member| member.client_addr == *address);
        let row = Row { address: address.clone(), error: Some(error.to_string()), ..Row::default() };
        (is_stranger && !is_listed).then_some(row)
    });
    members.iter().map(|member| member_row(member, answers)).chain(strangers).collect()
}

fn member_row(member: &v1::Member, answers: &[Answer]) -> Row {
    let statuses = || answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let leaders = statuses().filter(|status| status.leader_id == status.id);
    let leader = leaders.max_by_key(|status| status.header.as_ref().map(|header| header.term));
    let status = statuses().find(|status| status.id == member.id).map(|status| Status::new(status, leader));
    Row {
        id: Some(member.id),
        address: member.client_addr.clone(),
        is_voter: member.voter,
        error: status.is_none().then(|| why_silent(member, answers)),
        status,
    }
}

fn why_silent(member: &v1::Member, answers: &[Answer]) -> String {
    match answers.iter().find(|(address, _)| *address == member.client_addr) {
        _ if member.is_expected => "it was added, but has not been started yet".into(),
        Some((_, Err(error))) => error.to_string(),
        Some((_, Ok(other))) => format!("member {} answers at its address", other.id),
        None => "it has no address for clients, so it cannot be asked".into(),
    }
}

impl Status {
    fn new(status: &v1::StatusResponse, leader: Option<&v1::StatusResponse>) -> Status {
        let header = status.header.clone().unwrap_or_default();
        let lag = leader.and_then(|leader| leader.lag.iter().find(|lag| lag.id == status.id));
        let advice = status.timeout_advice.as_ref().map(|advice| advice.description.clone());
        let sickness = status.sickness.as_ref().map(|why| format!("sick: {}", why.description));
        let low_space = Some(status.low_space.clone()).filter(|why| !why.is_empty());
        let refusals = status.write_refusals.iter().map(|why| format!("some writes are refused: {why}"));
        let backups = status.backups.as_ref().filter(|backups| !backups.error.is_empty());
        let failed_backup = backups.map(|backups| format!("the last backup failed: {}", backups.error));
        Status {
            role: MemberRole::try_from(status.role()).map_or("unknown", MemberRole::name),
            is_ready: status.ready,
            has_leader: status.leader_id != 0,
            contact_age_ms: status.leader_contact_age_ms,
            term: header.term,
            revision: header.revision,
            lag: lag.map(|lag| lag.entries),
            keys: status.keys,
            state_bytes: status.state_bytes,
            log_bytes: status.log_bytes,
            free_disk_bytes: status.free_disk_bytes,
            client_connections: status.client_connections,
            uptime_ms: status.uptime_ms,
            version: status.version.clone(),
            warnings: sickness
                .into_iter()
                .chain(low_space)
                .chain(failed_backup)
                .chain(advice)
                .chain(refusals)
                .collect(),
        }
    }
}
