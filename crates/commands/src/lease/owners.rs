//! `lease owners`, and `lease revoke` for all leases of a user.

use std::{cmp::Reverse, collections::BTreeMap, process::ExitCode};

use futures::{StreamExt, stream};
use quorate_client::api::{AuthApi, LeaseApi};
use quorate_types::{Error, LeaseId, LeaseOwner, ROOT};
use serde::Serialize;
use serde_json::json;

use super::{count_keys, list_all};
use crate::{
    Context, Failure,
    args::OutputForm,
    output::{self, OwnerFields, list_object},
};

/// The number of leases that are revoked at once.
const REVOCATIONS_MAX: usize = 32;

/// What one user holds.
#[derive(Default, Serialize)]
struct Totals {
    #[serde(flatten)]
    owner: OwnerFields,
    leases: u64,
    sessions: u64,
    keys: u64,
}

/// Returns the owners of the leases if the caller is root, and if the members can list them.
pub(super) async fn visible(context: &Context<'_>) -> Result<BTreeMap<LeaseId, LeaseOwner>, Error> {
    let (client, options) = (&context.client, || context.options());
    let reading = async {
        // Asking without the role would leave a refusal in the audit log.
        let Some(name) = client.auth_status(options()).await?.user else { return Ok(BTreeMap::new()) };
        let is_root = client.user(&name, options()).await?.roles.iter().any(|role| role == ROOT);
        if is_root { client.lease_owners(options()).await } else { Ok(BTreeMap::new()) }
    };
    match reading.await {
        Err(error) if error.refusal().is_some() || matches!(error, Error::Protocol(_)) => Ok(BTreeMap::new()),
        owners => owners,
    }
}

pub(super) fn shown(owner: Option<&LeaseOwner>) -> String {
    match owner {
        Some(LeaseOwner::User(name)) => output::bytes(name.as_bytes()),
        Some(_) => "(deleted)".to_owned(),
        None => "-".to_owned(),
    }
}

/// Prints what each user holds, the largest holder first.
pub(super) async fn count(context: &mut Context<'_>) -> Result<ExitCode, Failure> {
    let (header, leases) = list_all(context).await?;
    let owners = context.client.lease_owners(context.options()).await?;
    let mut by_owner = BTreeMap::new();
    for lease in leases {
        let owner = owners.get(&lease.id);
        let totals =
            by_owner.entry(owner).or_insert_with(|| Totals { owner: owner.into(), ..Totals::default() });
        totals.leases += u64::from(!lease.session);
        totals.sessions += u64::from(lease.session);
        totals.keys += lease.key_count;
    }
    let mut all = Vec::from_iter(by_owner);
    all.sort_by_key(|(_, totals)| Reverse(totals.leases + totals.sessions));
    if context.global.output == OutputForm::Json {
        let all = all.into_iter().map(|(_, totals)| totals).collect();
        output::json(context.out, &list_object::<Totals, _>(header, "owners", all))?;
    } else {
        let row = |(owner, Totals { leases, sessions, keys, .. })| {
            vec![shown(owner), leases.to_string(), sessions.to_string(), keys.to_string()]
        };
        context.print_rows(&["OWNER", "LEASES", "SESSIONS", "KEYS"], all.into_iter().map(row))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Revokes the leases that `owner` has when the command starts.
pub(super) async fn revoke(context: &mut Context<'_>, owner: LeaseOwner) -> Result<ExitCode, Failure> {
    let (client, options) = (&context.client, context.options());
    if let LeaseOwner::User(name) = &owner {
        // A mistyped name must not look like a user without leases.
        client.user(name, options.clone()).await?;
    }
    let mut leases = client.lease_owners(options.clone()).await?;
    leases.retain(|_, other| *other == owner);
    let revocations = stream::iter(leases.into_keys()).map(|lease| client.revoke(lease, options.clone()));
    let (mut answers, mut revoked, mut deleted) = (revocations.buffer_unordered(REVOCATIONS_MAX), 0, 0);
    while let Some(answer) = answers.next().await {
        if !matches!(answer, Err(Error::LeaseNotFound(_))) {
            deleted += answer?.result.deleted;
            revoked += 1;
        }
    }
    match context.global.output {
        OutputForm::Json => output::json(context.out, &json!({ "revoked": revoked, "deleted": deleted }))?,
        OutputForm::Simple | OutputForm::Table => {
            writeln!(context.out, "{revoked} revoked, {} deleted", count_keys(deleted))?
        }
    }
    Ok(ExitCode::SUCCESS)
}
