//! `import --from-etcd`: copies a running etcd cluster, and follows its changes until interrupted.
//!
//! One invariant holds throughout: the keys that have been copied are as etcd had them at one revision. Each write
//! includes that [`position`], so a later run resumes exactly there. Two steps alternate:
//!
//! - [`follow`] applies the changes that a watch delivers, which advances the revision.
//! - [`copy`] reads the next page at that revision, which extends the copied keys. The revision stays recent, so
//!   etcd can compact during a copy of any length.
//!
//! If etcd has compacted changes that the watch still needs, the copy starts over. It writes only what differs, and
//! deletes the keys that it had imported and etcd no longer has ([`origin`]).
//!
//! Each key keeps its create revision, mod revision and version, so locks keep their holders. Quorate's own
//! revision continues far above etcd's (`Maintenance.Import`). Leases keep their ids ([`leases`]), and
//! [`users`] their roles. Before it writes anything, each run checks that Quorate guards the keys as etcd does
//! ([`protection`]).
//!
//! A revision of more than 100 changes or 512 KiB is split, and an import that is far behind skips intermediate
//! values. A watch event has the revision at which Quorate stored the change, so a compare must take the mod revision
//! from a read.

mod connection;
mod copy;
mod follow;
mod leases;
mod locks;
mod origin;
mod pages;
mod position;
mod protection;
mod report;
mod source;
mod start;
mod users;
mod write;

use std::{process::ExitCode, time::Duration};

use futures::{
    StreamExt,
    future::{OptionFuture, ready},
};
use quorate_client::Client;
use quorate_types::Error;
use tokio::time::{sleep, timeout};

use self::{
    leases::Leases, locks::Locks, origin::Origin, pages::Pages, position::Position, report::Report,
    source::SourceCluster, start::Start, users::Users,
};
use super::{
    Context, Failure,
    args::{ExtraKeys, ImportArgs},
    signals::Signals,
};

/// The delay before retrying after an etcd error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How long to wait for changes before attending to leases and to the progress line.
const IDLE_TIME: Duration = Duration::from_millis(200);

/// The maximum number of revisions that are applied between two pages.
const REVISIONS_MAX: usize = 1024;

/// Why a step of the import did not complete.
#[derive(Debug)]
enum Stop {
    /// etcd did not answer. The step can be repeated.
    Unreachable(String),
    /// etcd has compacted the revision that the step needs.
    Compacted,
    /// The import cannot continue.
    Failed(Failure),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Failed(error.into())
    }
}

impl From<Stop> for Failure {
    fn from(stop: Stop) -> Failure {
        match stop {
            Stop::Unreachable(why) => Failure::other(why),
            Stop::Compacted => Failure::other("etcd has compacted the requested revision"),
            Stop::Failed(failure) => failure,
        }
    }
}

pub(super) async fn run(context: &mut Context<'_>, args: ImportArgs) -> Result<ExitCode, Failure> {
    let (source, target) = (SourceCluster::connect(&args)?, &context.client);
    let mut signals = Signals::new()?;
    let (position, start) = tokio::select! {
        found = start::find(&source, target, args.extra_keys) => found?,
        _ = signals.next() => return Ok(ExitCode::SUCCESS),
    };
    tokio::select! {
        checked = protection::check(&source, context) => checked?,
        _ = signals.next() => return Ok(ExitCode::SUCCESS),
    }

    let mut users = tokio::select! {
        users = Users::start(&source, &context.global, position.cluster), if !args.no_users => users?,
        () = ready(()), if args.no_users => None,
        _ = signals.next() => return Ok(ExitCode::SUCCESS),
    };
    let adopts = !position.has_records || args.extra_keys.is_some();
    let leases = Leases::load(&source, &context.global, position.cluster, adopts).await?;
    let mut import = Import {
        source: &source,
        target,
        origin: Origin::load(target, position.cluster).await?,
        position,
        start: Some(start),
        pages: Pages::default(),
        leases: &leases,
        locks: Locks::new(&source, target),
        deletes_extra_keys: args.extra_keys == Some(ExtraKeys::Delete),
        report: Report::new(),
    };
    let mut ended = tokio::select! {
        failure = import.run() => Err(failure),
        failure = leases.renew() => Err(failure),
        Some(failure) = OptionFuture::from(users.as_mut().map(Users::follow)) => Err(failure),
        never = leases.follow() => match never {},
        _ = signals.next() => Ok(ExitCode::SUCCESS),
    };
    if let Some(users) = users.as_mut().filter(|_| ended.is_ok() && import.position.is_copied) {
        import.report.note("comparing the users and roles once more".to_owned());
        ended = finish(users, &mut signals).await;
    }
    import.report.stopped(&import.position, ended.is_ok());
    ended
}

/// Completes the users and roles, which can be older than the keys. A further signal gives up.
async fn finish(users: &mut Users<'_>, signals: &mut Signals) -> Result<ExitCode, Failure> {
    let finished = tokio::select! {
        finished = users.finish() => finished,
        signal = signals.next() => Err(Failure::other(format!("interrupted by {signal}"))),
    };
    finished.map(|()| ExitCode::SUCCESS).map_err(|failure| {
        let message =
            format!("the users and roles may be out of date, so run the import again: {}", failure.message);
        Failure { message, ..failure }
    })
}

struct Import<'a> {
    source: &'a SourceCluster,
    target: &'a Client,
    /// The position that Quorate has stored.
    position: Position,
    /// What must be done before the next watch is opened.
    start: Option<Start>,
    pages: Pages,
    origin: Origin<'a>,
    leases: &'a Leases<'a>,
    locks: Locks<'a>,
    deletes_extra_keys: bool,
    report: Report,
}

impl Import<'_> {
    /// Imports until Quorate refuses something. Outlasts etcd's outages and compactions.
    async fn run(&mut self) -> Failure {
        loop {
            let Err(stop) = self.copy_and_follow().await;
            match stop {
                Stop::Failed(failure) => return failure,
                Stop::Compacted => {
                    let revision = self.position.revision;
                    let why = format!("etcd has compacted its changes since revision {revision}");
                    self.start = Some(Start::Over(why));
                }
                Stop::Unreachable(why) => {
                    self.report.note(format!("{why}; trying again"));
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn copy_and_follow(&mut self) -> Result<!, Stop> {
        self.prepare().await?;
        let mut watch = self.source.changes_after(self.position.revision).await?.ready_chunks(REVISIONS_MAX);
        loop {
            let has_copied = !self.position.is_copied && self.copy_page().await?;
            let patience = if has_copied { Duration::ZERO } else { IDLE_TIME };
            if let Ok(Some(revisions)) = timeout(patience, watch.next()).await {
                self.follow(revisions).await?;
            }
            self.leases.revoke_ended(self.position.revision).await?;
            self.report.show(&self.position, self.pages.keys_left(), self.source.latest_revision());
        }
    }
}
