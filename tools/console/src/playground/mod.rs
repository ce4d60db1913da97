//! The command `playground`: a real cluster, faults by click, and reads at every level.
//!
//! - `cluster`: the members' processes, their faults and their status.
//! - `workload`: one client counts, and one reader per level and member reads the counter.
//! - `journal`: the record of those calls. Everything that the page says about reads is derived from it.
//! - `judge`: runs the checker on the journal.
//! - `stories`: guided experiments, which inject faults and report what the journal then shows.
//! - `view` and `api`: what the page gets, and what it may ask for. `page/` draws it.
//!
//! The page keeps nothing but the latest frame, and the journal has a fixed size, so neither grows with time.

mod api;
mod cluster;
mod journal;
mod judge;
mod stories;
mod view;
mod workload;

use std::{io::Write, process::ExitCode, sync::Arc};

use clap::{Args, builder::TypedValueParser};
use futures::future::LocalBoxFuture;
use quorate_client::ClientBuilder;
use quorate_commands::{Failure, GlobalArgs, OutputForm, output, signals::Signals};
use serde::Serialize;

use self::{
    cluster::{Cluster, Scratch},
    journal::SharedJournal,
    judge::Judge,
    stories::Narrator,
};
use crate::server::{ListenArgs, Server, Site, Tab, assets};

/// The notes and examples below the options of `playground`.
pub const HELP: &str = "\
Starts members on this machine, and serves a page on which you kill them, cut their links and slow their \
clocks. The page shows what reads at each consistency level return meanwhile, and the checker's verdict. \
Ctrl-C stops the members and deletes their data.

Examples:
  quorate playground
  quorate playground --nodes 5 --listen 127.0.0.1:7400";

/// The options of `playground`.
#[derive(Debug, Args)]
pub struct PlaygroundArgs {
    /// Number of members
    #[arg(long, default_value = "3", value_parser = nodes_parser())]
    nodes: u64,
    #[command(flatten)]
    listen: ListenArgs,
}

fn nodes_parser() -> impl TypedValueParser<Value = u64> {
    clap::builder::PossibleValuesParser::new(["3", "5"]).try_map(|text| text.parse::<u64>())
}

/// The parts of a running playground.
struct Playground {
    cluster: Cluster,
    journal: SharedJournal,
    judge: Judge,
    narrator: Narrator,
}

/// Runs the playground until a signal arrives.
///
/// # Errors
/// Fails if the address is in use, or the members cannot be started.
pub fn run(
    args: PlaygroundArgs,
    global: GlobalArgs,
    out: &mut dyn Write,
) -> LocalBoxFuture<'_, Result<ExitCode, Failure>> {
    // Boxed, so that the commands are compiled here and not again in the crate that awaits them.
    Box::pin(async move {
        let mut signals = Signals::all().map_err(Failure::other)?;
        let server = Server::bind(&args.listen).await?;
        let scratch = Scratch::create().map_err(|error| {
            Failure::other(format!("cannot prepare a temporary directory: {error}; check TMPDIR"))
        })?;
        let journal = SharedJournal::new(args.nodes);
        let cluster = tokio::select! {
            started = Cluster::start(args.nodes, &scratch, journal.clone()) => started?,
            _ = signals.next() => return Ok(ExitCode::SUCCESS),
        };
        let playground =
            Arc::new(Playground { cluster, journal, judge: Judge::default(), narrator: Narrator::default() });
        let site = site(&playground)?;
        announce(
            &Addresses { url: server.url(), endpoints: playground.cluster.endpoints() },
            global.output,
            out,
        )?;
        let Playground { cluster, journal, judge, narrator } = &*playground;
        tokio::select! {
            () = server.serve(site, signals.next()) => {}
            () = cluster.watch() => {}
            () = workload::run(cluster, journal) => {}
            () = judge.run(journal) => {}
            () = narrator.run(&playground) => {}
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn site(playground: &Arc<Playground>) -> Result<Site, Failure> {
    let tab = Tab { id: "playground", title: "Playground", module: "playground/page/main.js" };
    let assets = assets![
        "playground/page/cluster.js",
        "playground/page/controls.js",
        "playground/page/detail.js",
        "playground/page/grid.js",
        "playground/page/main.js",
        "playground/page/parts.js",
        "playground/page/scene.js",
        "playground/page/stories.js",
        "playground/page/style.css",
        "playground/page/timeline.js",
        "playground/page/verdict.js",
        "playground/page/words.js",
    ];
    let console = crate::console::site(ClientBuilder::new(playground.cluster.endpoints().to_vec()), true)?;
    Ok(Site::new(&[tab], assets, api::router(playground.clone())).followed_by(console))
}

/// Where the page and the members are.
#[derive(Serialize)]
struct Addresses<'a> {
    url: String,
    endpoints: &'a [String],
}

fn announce(addresses: &Addresses<'_>, form: OutputForm, out: &mut dyn Write) -> Result<(), Failure> {
    let (url, endpoints, key) = (&addresses.url, addresses.endpoints.join(","), workload::COUNTER);
    match form {
        OutputForm::Json => output::json(out, addresses)?,
        _ => writeln!(
            out,
            "The playground is ready. Open this in a browser:\n\n  {url}\n\n\
             Your own clients can use its members too:\n\n  \
             quorate --endpoints {endpoints} get {key} --evidence\n  \
             etcdctl --endpoints {endpoints} get {key}\n\n\
             Ctrl-C stops the members and deletes their data."
        )?,
    }
    Ok(out.flush()?)
}
