//! The `/version` and `/health` endpoints used by etcd tooling.

use http::StatusCode;
use quorate_client::api::KvApi;
use quorate_types::{CallOptions, Consistency, KeyRange, Level, Range};
use serde_json::{Value, json};
use tonic::body::Body;

use super::{
    super::{Etcd, VERSION, pb::AlarmMember},
    respond,
};

/// Returns the page at `path`, or `None` if the path is unknown.
pub async fn page(etcd: &Etcd, path: &str, query: &str) -> Option<http::Response<Body>> {
    let json = |status, value: Value| respond(status, Body::new(value.to_string()));
    match path {
        "/version" => {
            let (release, _) = VERSION.rsplit_once('.')?;
            let cluster = format!("{release}.0");
            let versions = json!({ "etcdserver": VERSION, "etcdcluster": cluster, "storage": cluster });
            Some(json(StatusCode::OK, versions))
        }
        "/health" => Some(match problem(etcd, query).await {
            None => json(StatusCode::OK, json!({ "health": "true", "reason": "" })),
            Some(reason) => {
                json(StatusCode::SERVICE_UNAVAILABLE, json!({ "health": "false", "reason": reason }))
            }
        }),
        _ => None,
    }
}

/// Returns the reason the member is unhealthy, if any. In the query, `exclude` ignores an alarm, and
/// `serializable=true` checks this member without a quorum.
async fn problem(etcd: &Etcd, query: &str) -> Option<String> {
    let has = |option: &str| query.split('&').any(|one| one == option);
    let name = |alarm: &AlarmMember| alarm.alarm().as_str_name();
    let alarms = etcd.raised_alarms();
    if let Some(alarm) = alarms.iter().map(name).find(|name| !has(&format!("exclude={name}"))) {
        return Some(format!("ALARM {alarm}"));
    }

    let is_serializable = has("serializable=true");
    if !is_serializable && etcd.node.lacks_leader() {
        return Some("RAFT NO LEADER".to_owned());
    }

    let level = if is_serializable { Level::Eventual } else { Level::Linearizable };
    let range = Range { count_only: true, ..Range::new(KeyRange::key("health")) };
    let read = etcd.node.range_with(range, Consistency::from(level), CallOptions::default());
    read.await.err().map(|error| format!("RANGE ERROR:{error}"))
}
