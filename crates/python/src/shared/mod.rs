//! One member for all workers of a web server (docs/adr/0037-shared-member.md).
//!
//! Every worker is a client of a Unix `socket` in the data directory. Every worker also runs a `standby`, and the one that
//! gets the directory's `lock` runs the member. Locks and sessions belong to the clients, so they outlast a takeover.
//! `directory` says whether a worker may run the member. One that may not is a guest.

mod directory;
mod lock;
mod socket;
mod standby;

use std::{mem, sync::Arc, time::Duration};

use futures::FutureExt;
use http_body_util::BodyExt;
use quorate::{CallOptions, Client, ClientBuilder, Error, Member, NodeId};
use quorate_client::pb::v1::StatusResponse;
use quorate_common::env::{Env, Net};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::{body::Body, transport::Channel};
use tower::ServiceExt;

pub use self::directory::Directory;
use self::{
    socket::{ENDPOINT, Socket},
    standby::Standby,
};
use crate::{answers::Verdict, error::CallError, failure::Failure, worker::Worker};

/// How often a worker asks the member about something that it waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often a worker asks whether the member has failed. It does so even while it is idle.
const FAILURE_INTERVAL: Duration = Duration::from_millis(500);

/// The time for a page. It exceeds the time that `/readyz` allows for its read.
const PAGE_TIMEOUT: Duration = Duration::from_secs(6);

/// A worker's handle for the shared member.
#[derive(Clone)]
pub struct SharedMember {
    pub client: Client,
    /// Fetches the pages for probes and metrics.
    pages: Channel,
    directory: Arc<Directory>,
    standby: Arc<Standby>,
    start_failure: watch::Receiver<Option<CallError>>,
}

impl SharedMember {
    /// Creates a client of the shared member, which may not run yet, and starts the standby. Must be called inside a
    /// runtime.
    pub fn open(directory: Arc<Directory>) -> Result<SharedMember, CallError> {
        let net: Arc<dyn Net> = Arc::new(Socket::new(directory.clone()));
        let builder = ClientBuilder::new([ENDPOINT]).env(Env::real().with_net(net.clone())).confined();
        let client = builder.timeout(directory.config.default_timeout).build()?;
        let pages = net.channel(ENDPOINT).map_err(Error::Invalid)?;
        let (standby, start_failure) = Standby::start(directory.clone())?;
        Ok(SharedMember { client, pages, directory, standby: Arc::new(standby), start_failure })
    }

    /// Waits until the member runs in any worker, and returns its id and its client address.
    ///
    /// # Errors
    /// This worker has tried to start the member, and has failed. Or it is a guest, and no worker runs the member.
    pub async fn started(self) -> Result<(NodeId, Option<String>), CallError> {
        let answered = async {
            loop {
                match self.client.members(CallOptions::default()).await {
                    Ok(list) => break list,
                    Err(_) => sleep(POLL_INTERVAL).await,
                }
            }
        };
        let list = tokio::select! {
            list = answered => list,
            error = self.failed_start(|_| true) => return Err(error),
        };
        self.directory.pin().map_err(|error| self.directory.blame("read", &error))?;
        if list.members.len() == 1 && self.directory.has_addresses() && !self.directory.has_note() {
            tracing::warn!(
                "a process without addresses runs the shared member: its ports open when that process ends"
            );
        }

        let id = list.header.map_or(0, |header| header.member_id);
        let own = list.members.into_iter().find(|member| member.id == id);
        Ok((id, own.map(|own| own.client_addr).filter(|address| !address.is_empty())))
    }

    /// Waits until the member has failed, or this worker cannot take it over for a reason that will not pass.
    pub async fn failed(self) -> String {
        let failure = async {
            loop {
                if let Some(reason) = self.failure().await {
                    break reason;
                }
                sleep(FAILURE_INTERVAL).await;
            }
        };
        tokio::select! {
            reason = failure => reason,
            error = self.failed_start(|error| !standby::may_pass(error)) => error.to_string(),
        }
    }

    /// Follows whether the member has failed, until `worker` closes.
    pub fn follow_failure(self, worker: &Worker) -> Failure {
        let (report, reports) = watch::channel(None);
        let follow = async move {
            loop {
                sleep(FAILURE_INTERVAL).await;
                let failure = self.failure().await.map(Error::Stopped);
                report.send_if_modified(|known| mem::replace(known, failure) != *known);
            }
        };
        worker.spawn(worker.closing().clone().run_until_cancelled_owned(follow).boxed());
        Failure::new(reports)
    }

    /// Returns why the member has failed. One that no worker runs at the moment has not.
    async fn failure(&self) -> Option<String> {
        if let Err(replaced) = self.directory.check_store() {
            return Some(replaced.to_string());
        }

        let (_, line) = self.page("/livez/member").await.ok()?;
        Some(line.strip_prefix("[-] member: ")?.trim_end().to_owned())
    }

    async fn failed_start(&self, counts: fn(&CallError) -> bool) -> CallError {
        let mut failures = self.start_failure.clone();
        let failure = failures.wait_for(|failure| failure.as_ref().is_some_and(counts)).await;
        failure.ok().and_then(|failure| failure.clone()).unwrap_or(CallError::Closed)
    }

    pub async fn status(self) -> Result<StatusResponse, Error> {
        self.client.status(ENDPOINT, CallOptions::default()).await
    }

    pub async fn members_changed(self, known: Vec<Member>) -> Result<Vec<Member>, Error> {
        loop {
            match self.client.members(CallOptions::default()).await {
                Ok(list) if list.members != known => return Ok(list.members),
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the verdict of `/readyz` or `/livez`. It is negative if no worker runs the member.
    pub async fn probe(self, path: &str) -> Verdict {
        if let Err(replaced) = self.directory.check_store() {
            return Verdict { is_ok: false, text: format!("[-] member: {replaced}\n") };
        }

        let (is_ok, text) =
            self.page(path).await.unwrap_or_else(|error| (false, format!("[-] member: {error}\n")));
        Verdict { is_ok, text }
    }

    /// Returns the metrics without those of the process, which the program exports itself.
    pub async fn metrics(self) -> Result<String, Error> {
        let (is_ok, page) = self.page("/metrics").await?;
        let is_of_process = |line: &str| {
            let mut words = line.split(' ');
            let name = if line.starts_with('#') { words.nth(2) } else { words.next() };
            name.is_some_and(|name| name.starts_with("process_"))
        };
        match is_ok {
            true => Ok(page.split_inclusive('\n').filter(|line| !is_of_process(line)).collect()),
            false => Err(Error::NotReady(page)),
        }
    }

    /// Returns whether a page has the status 200, and its text.
    async fn page(&self, path: &str) -> Result<(bool, String), Error> {
        let fetch = async {
            let request = http::Request::get(path).body(Body::empty())?;
            let (head, body) = self.pages.clone().oneshot(request).await?.into_parts();
            let text = String::from_utf8(body.collect().await?.to_bytes().into())?;
            Ok((head.status.is_success(), text))
        };
        let unreachable = |error: Box<dyn std::error::Error + Send + Sync>| Error::Connection {
            endpoint: ENDPOINT.to_owned(),
            why: quorate_common::pb::convert::root_cause(&*error),
            maybe_committed: false,
        };
        let fetched = timeout(PAGE_TIMEOUT, fetch.boxed()).await;
        fetched.map_err(|_| Error::deadline("the worker that runs the member"))?.map_err(unreachable)
    }

    /// Shuts the member down if this worker runs it, so that another worker can take it over.
    pub async fn close(self) -> Result<(), Error> {
        self.standby.stop().await
    }
}
