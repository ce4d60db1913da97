//! The commands `auth`, `user` and `role`.

pub mod role;
pub mod user;

use std::process::ExitCode;

use quorate_client::api::AuthApi;
use quorate_types::{AuthChange, Error, ROOT, Refusal};
use serde::Serialize;
use serde_json::json;

use crate::{
    Context, Failure,
    args::{AuthCommand, OutputForm},
    output,
};

pub(super) async fn run(context: &mut Context<'_>, command: AuthCommand) -> Result<ExitCode, Failure> {
    match command {
        AuthCommand::Enable => enable(context).await,
        AuthCommand::Disable => change(context, AuthChange::Disable, "authentication is disabled").await,
        AuthCommand::Status => status(context).await,
        AuthCommand::RotateKey => {
            change(context, AuthChange::RotateSigningKey, "replaced the signing key; all tokens are void")
                .await
        }
        AuthCommand::Login => login(context).await,
    }
}

async fn enable(context: &mut Context<'_>) -> Result<ExitCode, Failure> {
    let root = context.client.user(ROOT, context.options()).await.map_err(|error| match error.refusal() {
        Some(Refusal::UserNotFound) => Refusal::RootUserMissing.because("run `quorate user add root` first"),
        _ => error,
    })?;
    if !root.roles.iter().any(|role| role == ROOT) {
        apply(context, AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() }).await?;
    }
    if !root.has_password && !is_certified_as_root(context).await? {
        let why = "the user root has no password, and this connection has no certificate of a user with the role root, \
                   so nobody might be able to log in: run `quorate user passwd root`, or use root's certificate with --tls-cert";
        return Err(Failure::usage(why));
    }
    change(context, AuthChange::Enable, "authentication is enabled").await
}

async fn is_certified_as_root(context: &mut Context<'_>) -> Result<bool, Error> {
    let Some(name) = context.global.tls().and_then(|files| files.user()) else { return Ok(false) };
    match context.client.user(&name, context.options()).await {
        Err(error) if error.refusal() == Some(Refusal::UserNotFound) => Ok(false),
        user => Ok(user?.roles.iter().any(|role| role == ROOT)),
    }
}

async fn status(context: &mut Context<'_>) -> Result<ExitCode, Failure> {
    let status = context.client.auth_status(context.options()).await?;
    let text = match (status.enabled, &status.user) {
        (false, _) => "authentication is disabled".to_owned(),
        (true, None) => "authentication is enabled; you are not logged in".to_owned(),
        (true, Some(user)) => format!("authentication is enabled; you are {}", shown(user)),
    };
    let object = json!({ "enabled": status.enabled, "auth_revision": status.revision, "user": status.user });
    print(context, &object, &text)
}

async fn login(context: &mut Context<'_>) -> Result<ExitCode, Failure> {
    if context.global.credentials()?.is_none_or(|credentials| credentials.as_password().is_none()) {
        return Err(Failure::usage("a login needs --user and a password"));
    }
    let token = context.client.token().await?;
    let token = token.ok_or_else(|| Refusal::AuthDisabled.because("no token is needed"))?;
    print(context, &json!({ "token": token.expose() }), token.expose())
}

async fn apply(context: &Context<'_>, change: AuthChange) -> Result<(), Error> {
    context.client.change_auth(change, context.options()).await
}

/// Makes a change, and confirms it with the words `done`.
async fn change(context: &mut Context<'_>, change: AuthChange, done: &str) -> Result<ExitCode, Failure> {
    apply(context, change).await?;
    confirm(context, done)
}

fn confirm(context: &mut Context<'_>, done: &str) -> Result<ExitCode, Failure> {
    print(context, &json!({ "done": done }), done)
}

fn print(context: &mut Context<'_>, object: &impl Serialize, text: &str) -> Result<ExitCode, Failure> {
    match context.global.output {
        OutputForm::Json => output::json(context.out, object)?,
        OutputForm::Simple | OutputForm::Table => writeln!(context.out, "{text}")?,
    }
    Ok(ExitCode::SUCCESS)
}

fn print_list(
    context: &mut Context<'_>,
    object: &impl Serialize,
    head: &[&str],
    rows: impl Iterator<Item = Vec<String>>,
) -> Result<ExitCode, Failure> {
    match context.global.output {
        OutputForm::Json => output::json(context.out, object)?,
        OutputForm::Simple | OutputForm::Table => context.print_rows(head, rows)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Escapes a name, which can contain anything.
fn shown(name: &str) -> String {
    output::bytes(name.as_bytes())
}
