//! The command `user`.

use std::process::ExitCode;

use futures::{StreamExt, TryStreamExt, future::ready, stream};
use quorate_client::api::AuthApi;
use quorate_types::{AuthChange, Error, Refusal, Secret, User};
use serde_json::{Value, json};

use super::{apply, change, confirm, print_list, role, shown};
use crate::{
    Context, Failure,
    args::{NewPasswordArgs, UserCommand},
    credentials::NEW_PASSWORD,
};

/// The number of users that `list` reads at once.
const READS_MAX: usize = 16;

pub async fn run(context: &mut Context<'_>, command: UserCommand) -> Result<ExitCode, Failure> {
    match command {
        UserCommand::Add { password: args, no_password, roles, exist_ok } => {
            add(context, args, no_password, roles, exist_ok).await
        }
        UserCommand::Passwd(args) => {
            let (password, done) = (args.read()?, format!("set the password of user {}", shown(&args.name)));
            change(context, AuthChange::SetPassword { user: args.name, password }, &done).await
        }
        UserCommand::Delete { name } => {
            let done = format!("deleted user {}", shown(&name));
            change(context, AuthChange::DeleteUser { user: name }, &done).await
        }
        UserCommand::Get { name } => get(context, &name).await,
        UserCommand::List => list(context).await,
        UserCommand::Grant { name, role } => {
            let done = format!("granted role {} to user {}", shown(&role), shown(&name));
            change(context, AuthChange::GrantRole { user: name, role }, &done).await
        }
        UserCommand::Revoke { name, role } => {
            let done = format!("revoked role {} from user {}", shown(&role), shown(&name));
            change(context, AuthChange::RevokeRole { user: name, role }, &done).await
        }
    }
}

impl NewPasswordArgs {
    fn read(&self) -> Result<Secret, Error> {
        NEW_PASSWORD.new_password(&self.name, self.new_password_file.as_deref())
    }
}

async fn add(
    context: &mut Context<'_>,
    args: NewPasswordArgs,
    no_password: bool,
    roles: Vec<String>,
    exist_ok: bool,
) -> Result<ExitCode, Failure> {
    if !no_password && args.name.contains(':') {
        return Err(Failure::usage(
            "the name contains a colon, and may be etcdctl's NAME:PASSWORD: give only the name, and the password in \
             --new-password-file or QUORATE_NEW_PASSWORD. If the colon is part of the name, add the user with \
             --no-password, and then run `quorate user passwd`",
        ));
    }
    // A mistyped role must not leave a user without it behind.
    for name in &roles {
        role::read(context, name).await?;
    }
    let password = if no_password { None } else { Some(args.read()?) };
    let user = args.name.clone();
    if exist_ok {
        declare(context, AuthChange::DeclareUser { user, password }).await?;
    } else {
        apply(context, AuthChange::AddUser { user, password }).await?;
    }
    for role in roles {
        apply(context, AuthChange::GrantRole { user: args.name.clone(), role }).await?;
    }
    confirm(context, &format!("{} user {}", if exist_ok { "declared" } else { "added" }, shown(&args.name)))
}

/// Declares a user. The first attempt fails if another host adds the same user at the same moment.
async fn declare(context: &Context<'_>, change: AuthChange) -> Result<(), Error> {
    match apply(context, change.clone()).await {
        Err(error) if error.refusal() == Some(Refusal::UserExists) => apply(context, change).await,
        declared => declared,
    }
}

async fn get(context: &mut Context<'_>, name: &str) -> Result<ExitCode, Failure> {
    let user = context.client.user(name, context.options()).await?;
    let mut roles = Vec::new();
    for name in &user.roles {
        roles.push(role::read(context, name).await?);
    }
    let mut object = object(&user);
    object["permissions"] =
        roles.iter().flat_map(|role| &role.permissions).map(role::permission_object).collect();
    print_list(context, &object, &role::HEAD, roles.iter().flat_map(role::rows))
}

async fn list(context: &mut Context<'_>) -> Result<ExitCode, Failure> {
    let names = context.client.users(context.options()).await?;
    let reads = stream::iter(&names).map(|name| context.client.user(name, context.options()));
    let is_deleted = |error: &Error| error.refusal() == Some(Refusal::UserNotFound);
    let existing = reads.buffered(READS_MAX).filter(|user| ready(!user.as_ref().is_err_and(is_deleted)));
    let users: Vec<User> = existing.try_collect().await?;
    let row = |user: &User| {
        let login = if user.has_password { "password" } else { "certificate" };
        vec![shown(&user.name), login.to_owned(), shown(&user.roles.join(","))]
    };
    let objects: Vec<_> = users.iter().map(object).collect();
    print_list(context, &objects, &["USER", "LOGIN", "ROLES"], users.iter().map(row))
}

fn object(user: &User) -> Value {
    json!({ "name": user.name, "has_password": user.has_password, "roles": user.roles })
}
