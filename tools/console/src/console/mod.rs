//! The command `console`, and the API behind its tabs.
//!
//! Every route does a bounded amount of work, whatever the cluster holds. An answer that is cut short has a field
//! `next`, from which another request continues.

mod keys;
mod leases;
mod locks;
mod members;
mod preview;
mod rights;
mod suggestions;
mod watch;

use std::{future::ready, io::Write, process::ExitCode};

use axum::{Router, routing::get};
use clap::Args;
use futures::future::LocalBoxFuture;
use quorate_client::{Client, ClientBuilder};
use quorate_commands::{Failure, GlobalArgs, OutputForm, output, signals::Signals};
use quorate_types::Error;
use serde_json::json;

use crate::server::{Asset, Exact, ListenArgs, Server, Site, Tab, assets};

const TABS: [Tab; 5] = [
    Tab { id: "members", title: "Members", module: "page/views/members.js" },
    Tab { id: "keys", title: "Keys", module: "page/views/keys/index.js" },
    Tab { id: "watch", title: "Watch", module: "page/views/watch.js" },
    Tab { id: "locks", title: "Locks", module: "page/views/locks.js" },
    Tab { id: "leases", title: "Leases", module: "page/views/leases.js" },
];

const ASSETS: &[Asset] = assets![
    "page/views/command.js",
    "page/views/format.js",
    "page/views/keys/align.js",
    "page/views/keys/detail.js",
    "page/views/keys/diff.js",
    "page/views/keys/editor.js",
    "page/views/keys/form.js",
    "page/views/keys/history.js",
    "page/views/keys/index.js",
    "page/views/keys/lifetime.js",
    "page/views/keys/line-endings.js",
    "page/views/keys/outcomes.js",
    "page/views/keys/submit.js",
    "page/views/keys/text-field.js",
    "page/views/keys/tree.js",
    "page/views/keys/typing.js",
    "page/views/keys/value.js",
    "page/views/leases.js",
    "page/views/live.js",
    "page/views/locks.js",
    "page/views/members.js",
    "page/views/parts.js",
    "page/views/style.css",
    "page/views/watch.js",
];

/// The page polls throughout an outage. That would spend the default budget, and leave no retries for the time
/// when some members are back.
const RETRY_BUDGET: u32 = 100_000;

/// The notes and examples below the options of `console`.
pub const HELP: &str = "\
Serves a page with the members, keys, locks and leases of a cluster, until you press Ctrl-C. The URL \
contains a random token: anyone who has it can do what this client can. The page itself is not encrypted, so \
reach it from another machine through an SSH tunnel.

Open the page as localhost, or under the address or name in --listen. A watch must stay within one of the user's \
key ranges. A search ignores ASCII case. A key whose URL would exceed 64 KiB cannot be opened.

Examples:
  quorate console
  quorate console --allow-writes --listen 127.0.0.1:7400
  quorate console --endpoints db1:7401 --tls-ca certs/ca.pem --user checkout";

/// The options of `console`.
#[derive(Debug, Args)]
pub struct ConsoleArgs {
    #[command(flatten)]
    listen: ListenArgs,
    /// Let the page create, edit and delete keys
    #[arg(long)]
    allow_writes: bool,
}

/// Serves the console until a signal arrives.
///
/// # Errors
/// Fails if a client option is invalid, or the address is in use. An unreachable cluster is no error: the page
/// reports it.
pub fn run(
    args: ConsoleArgs,
    global: GlobalArgs,
    out: &mut dyn Write,
) -> LocalBoxFuture<'_, Result<ExitCode, Failure>> {
    // Boxed, so that the commands are compiled here and not again in the crate that awaits them.
    Box::pin(async move {
        let site = tabs(connect(global.client()?)?, args.allow_writes, &global.access_options());
        let mut signals = Signals::new().map_err(Failure::other)?;
        let server = Server::bind(&args.listen).await?;
        match global.output {
            OutputForm::Json => output::json(out, &json!({ "url": server.url() }))?,
            OutputForm::Simple | OutputForm::Table => writeln!(out, "{}", server.url())?,
        }
        out.flush()?;
        server.serve(site, signals.next()).await;
        Ok(ExitCode::SUCCESS)
    })
}

/// Returns the tabs of the console, for a cluster that `client` reaches without TLS or credentials.
///
/// # Errors
/// Fails if the client cannot be built.
pub fn site(client: ClientBuilder, allow_writes: bool) -> Result<Site, Error> {
    let client = connect(client)?;
    let endpoints = format!("--endpoints {}", output::shell_word(client.endpoints().join(",").as_bytes()));
    Ok(tabs(client, allow_writes, &[endpoints]))
}

fn connect(client: ClientBuilder) -> Result<Client, Error> {
    // Without a session, the console adds no lease to the cluster that it shows.
    client.sessions(false).retry_budget(RETRY_BUDGET).build()
}

/// `options` lead the commands that the page suggests to the same cluster.
fn tabs(client: Client, allow_writes: bool, options: &[String]) -> Site {
    let options = options.to_vec();
    let api = Router::new()
        .route("/client-options", get(move || ready(Exact(options.clone()))))
        .route("/watch", get(watch::watch))
        .route("/locks", get(locks::list))
        .route("/leases", get(leases::list))
        .route("/leases/keys", get(leases::keys))
        .merge(keys::router(allow_writes))
        .with_state(client.clone())
        .merge(members::router(client));
    Site::new(&TABS, ASSETS, api)
}
