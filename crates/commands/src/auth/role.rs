//! The command `role`.

use std::process::ExitCode;

use quorate_client::api::AuthApi;
use quorate_types::{Access, AuthChange, Error, KeyRange, Permission, ROOT, Refusal, Role};
use serde::Serialize;
use serde_json::{Value, json};

use super::{apply, change, confirm, print_list, shown};
use crate::{
    Context, Failure,
    args::RoleCommand,
    output::{self, BytesField},
};

/// The columns of [`rows`].
pub(super) const HEAD: [&str; 3] = ["ROLE", "ACCESS", "KEYS"];

pub async fn run(context: &mut Context<'_>, command: RoleCommand) -> Result<ExitCode, Failure> {
    match command {
        RoleCommand::Add { name, exist_ok } => add(context, &name, exist_ok).await,
        RoleCommand::Delete { name } => {
            let done = format!("deleted role {}", shown(&name));
            change(context, AuthChange::DeleteRole { role: name }, &done).await
        }
        RoleCommand::Get { name } => {
            let role = read(context, &name).await?;
            let permissions: Vec<_> = role.permissions.iter().map(permission_object).collect();
            let object = json!({ "name": name, "permissions": permissions });
            print_list(context, &object, &HEAD, rows(&role).into_iter())
        }
        RoleCommand::List => {
            let names = context.client.roles(context.options()).await?;
            print_list(context, &names, &["ROLE"], names.iter().map(|name| vec![shown(name)]))
        }
        RoleCommand::Grant { name, access, keys } => {
            let permission = Permission::new(access, keys.range());
            let done =
                format!("granted {access} on {} to role {}", output::keys(&permission.keys), shown(&name));
            change(context, AuthChange::GrantPermission { role: name, permission }, &done).await
        }
        RoleCommand::Revoke { name, keys } => {
            let keys = keys.range();
            let done = format!("revoked {} from role {}", output::keys(&keys), shown(&name));
            change(context, AuthChange::RevokePermission { role: name, keys }, &done).await
        }
    }
}

async fn add(context: &mut Context<'_>, name: &str, exist_ok: bool) -> Result<ExitCode, Failure> {
    let done = match apply(context, AuthChange::AddRole { role: name.to_owned() }).await {
        Err(error) if exist_ok && error.refusal() == Some(Refusal::RoleExists) => {
            format!("role {} exists", shown(name))
        }
        added => added.map(|()| format!("added role {}", shown(name)))?,
    };
    confirm(context, &done)
}

/// Reads a role. The role `root` may do everything, whatever permissions it lists and even if nobody added it.
pub(super) async fn read(context: &Context<'_>, name: &str) -> Result<Role, Error> {
    match name {
        ROOT => Ok(Role::new(ROOT, vec![Permission::new(Access::ReadWrite, KeyRange::all())])),
        _ => context.client.role(name, context.options()).await,
    }
}

/// One row for each permission, or one for a role that has none.
pub(super) fn rows(role: &Role) -> Vec<Vec<String>> {
    let row = |access: &str, keys| vec![shown(&role.name), access.to_owned(), keys];
    if role.permissions.is_empty() {
        return vec![row("-", "-".into())];
    }
    role.permissions.iter().map(|it| row(it.access.name(), output::keys(&it.keys))).collect()
}

#[derive(Serialize)]
struct PermissionObject {
    access: &'static str,
    #[serde(flatten)]
    start: BytesField,
    #[serde(flatten)]
    end: Option<BytesField>,
}

pub(super) fn permission_object(permission: &Permission) -> Value {
    let KeyRange { start, end } = permission.keys.clone();
    let (start, end) = (BytesField("start", start), end.map(|end| BytesField("end", end)));
    json!(PermissionObject { access: permission.access.name(), start, end })
}
