//! Refuses an import that would let clients read keys which etcd keeps from them.
//!
//! | etcd requires | Quorate must require |
//! |---|---|
//! | a login | a login, because without one, any certificate would allow everything |
//! | only a client certificate | a login, or a client certificate on every member |
//!
//! In both cases, no peer port may bypass that.

use quorate_client::{api::AuthApi, pb::v1};
use quorate_types::Error;

use super::source::SourceCluster;
use crate::{
    Context, Failure,
    cluster::{Survey, open_peer_port},
};

const ENABLE: &str =
    "enable authentication with `quorate user add root` and `quorate auth enable`, and pass --user";

/// Fails if etcd protects its keys, and Quorate would not. It writes to neither.
pub async fn check(source: &SourceCluster, context: &Context<'_>) -> Result<(), Failure> {
    let needs_login = source.requires_login().await?;
    if !needs_login && !source.presents_certificate() {
        return Ok(());
    }

    let Some(gap) = find_gap(context, needs_login).await? else { return Ok(()) };

    // This comes last, because etcd logs each connection that it rejects.
    if !needs_login && source.serves_without_certificate().await {
        return Ok(());
    }
    let required = if needs_login { "a login" } else { "a client certificate" };
    Err(Failure::usage(format!("the import would expose etcd's keys: etcd requires {required}, but {gap}")))
}

/// Says how Quorate falls short of the login, or else the certificate, that etcd requires, and gives the remedy.
async fn find_gap(context: &Context<'_>, needs_login: bool) -> Result<Option<String>, Error> {
    let has_login = context.client.auth_status(context.options()).await?.enabled;
    if needs_login && !has_login {
        return Ok(Some(format!("Quorate does not: {ENABLE}")));
    }

    let members = context.client.members(context.options()).await?.members;
    let survey = Survey::take(context, &members, context.global.timeout / 2).await;
    Ok(members.iter().find_map(|member| {
        let status = survey.status_of(member.id);
        let at_client_port = if has_login { None } else { certificate_gap(member, status) };
        at_client_port.or_else(|| open_peer_port(status?))
    }))
}

/// Returns `None` only if the member is known to serve no client without a certificate.
fn certificate_gap(member: &v1::Member, status: Option<&v1::StatusResponse>) -> Option<String> {
    let gap = match status.map(|status| status.requires_certificate) {
        Some(Some(true)) => return None,
        None if member.client_addr.is_empty() => return None,
        Some(Some(false)) => "does not: set tls_client_ca on all members",
        Some(None) => "is too old to say whether it does: upgrade it",
        None => "cannot be asked whether it does: start it, and list it in --endpoints",
    };
    Some(format!("Quorate's member {} {gap}, or {ENABLE}", member.id))
}
