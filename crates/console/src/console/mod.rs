//! The command `console`, and the API behind its tabs.

use std::{io::Write, process::ExitCode};

use axum::Router;
use clap::Args;
use quorate_client::ClientBuilder;
use quorate_commands::{Failure, GlobalArgs, signals::Signals};
use quorate_types::Error;

use crate::server::{ListenArgs, Server, Site};

/// The notes and examples below the options of `console`.
pub const HELP: &str = "\
Serves a page with the members, keys, locks and leases of a cluster, until you press Ctrl-C. The URL \
contains a random token: anyone who has it can do what this client can. The page itself is not encrypted, so \
reach it from another machine through an SSH tunnel.

Examples:
  quorate console
  quorate console --allow-writes --listen 127.0.0.1:7400
  quorate console --endpoints db1:7401 --tls-ca certs/ca.pem";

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
pub async fn run(args: ConsoleArgs, global: GlobalArgs, out: &mut dyn Write) -> Result<ExitCode, Failure> {
    let client = ClientBuilder::new(global.endpoints.clone()).timeout(global.timeout).tls(global.tls());
    let site = site(client, args.allow_writes)?;
    let mut signals = Signals::new().map_err(|error| Failure::new(3, error))?;
    let server = Server::bind(&args.listen).await?;
    writeln!(out, "{}", server.url())?;
    out.flush()?;
    server.serve(site, signals.next()).await;
    Ok(ExitCode::SUCCESS)
}

/// Returns the tabs of the console, for the cluster that `client` reaches.
///
/// # Errors
/// Fails if the client cannot be built.
pub fn site(client: ClientBuilder, _allow_writes: bool) -> Result<Site, Error> {
    client.build()?;
    Ok(Site::new(&[], &[], Router::new()))
}
