//! Cluster status and membership calls. They return the protobuf messages of the public API unchanged,
//! because command-line tools print them.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures::future::BoxFuture;
use quorate_common::pb::{
    convert::{self, RequestKind},
    metadata::{CLUSTER_ID, REJOINS},
};
use quorate_types::{CallOptions, Error, MemberChange, Revision, Route};
use tokio::time::{Instant, timeout};

use crate::{
    Client,
    call::{
        Plan,
        pace::Work,
        retry::Kind,
        routing::{Endpoint, Observation},
    },
    connection::{Connection, not_connected, pipeline::Transport, services, token::Token},
    pb::v1::{self, maintenance_client::MaintenanceClient},
};

/// The minimum interval between member list refreshes triggered by a failure or an unknown leader.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The age at which the member list is refreshed even if all members respond. Otherwise the members could be
/// replaced one by one, unnoticed, until the client knew none of them.
const MEMBERS_AGE_MAX: Duration = Duration::from_secs(30);
/// The maximum time that a request for the member list may delay a call.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a member is considered responsive after its last response.
const RESPONSIVE_FOR: Duration = Duration::from_secs(1);

impl Client {
    /// Lists the members of the cluster. Any member can serve this call.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::CallOptions;
    ///
    /// for member in client.members(CallOptions::default()).await?.members {
    ///     println!("member {} serves clients at {}", member.id, member.client_addr);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if no member answers within the deadline.
    pub fn members(&self, options: CallOptions) -> BoxFuture<'_, Result<v1::MembersResponse, Error>> {
        self.in_task(move |client| async move {
            let plan = client.plan(Kind::Read, Route::Any, options)?.doing(Work::Local);
            let send =
                |to: Transport, request| async move { services::cluster(to.channel).members(request).await };
            let answered = client.call(&plan, || v1::MembersRequest {}, send).await?;
            client.learn_members(&answered.endpoint, &answered.message)?;
            Ok(answered.message)
        })
    }

    /// Changes the cluster's membership or transfers leadership. The change is refused unless a majority of
    /// the resulting voters is responsive and caught up. `force` skips this check, which can leave the
    /// cluster unable to commit anything.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, MemberChange};
    /// client.change_members(MemberChange::Remove(3), false, CallOptions::default()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `ChangeRefused`, `MemberNotFound`, `Invalid`. After an error with [`Error::maybe_committed`], the change may
    /// still take effect: list the members to check.
    pub fn change_members(
        &self,
        change: MemberChange,
        force: bool,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<v1::ChangeMembersResponse, Error>> {
        Box::pin(async move { Ok(self.change_members_noting_rejoin(change, force, options).await?.0) })
    }

    /// Like [`Client::change_members`]. Also returns the peer address of a removed replica that would join again.
    #[doc(hidden)]
    pub fn change_members_noting_rejoin(
        &self,
        change: MemberChange,
        force: bool,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<(v1::ChangeMembersResponse, Option<String>), Error>> {
        self.in_task(move |client| async move {
            let plan = client.plan(Kind::Write, Route::Leader, options)?;
            let request = v1::ChangeMembersRequest { change: Some(change.into()), force };
            let send = |to: Transport, request| async move {
                let response = services::cluster(to.channel).change_members(request).await?;
                let rejoins = response.metadata().get_bin(REJOINS).and_then(|value| value.to_bytes().ok());
                let rejoins = rejoins.map(|address| String::from_utf8_lossy(&address).into_owned());
                Ok(response.map(|changed| (changed, rejoins)))
            };
            let answered = client.call(&plan, || request.clone(), send).await?;
            Ok(answered.message)
        })
    }

    /// Reads the status of the member at `endpoint`. Makes one attempt and never fails over. A member that stands
    /// aside reports its conflict whatever its cluster is, and does not bind the client to that cluster.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::CallOptions;
    ///
    /// for endpoint in client.endpoints() {
    ///     let status = client.status(&endpoint, CallOptions::default()).await?;
    ///     println!("{endpoint} reports leader {}", status.leader_id);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `Connection` or `Deadline` if the member does not answer; `Overloaded` if too many other calls to it
    /// are still unanswered; `WrongCluster`.
    pub fn status<'a>(
        &'a self,
        endpoint: &'a str,
        options: CallOptions,
    ) -> BoxFuture<'a, Result<v1::StatusResponse, Error>> {
        let endpoint = self.plain_address(endpoint);
        self.in_task(move |client| async move {
            let endpoint = &endpoint?;
            let plan = client.plan(Kind::Read, Route::Any, options)?;
            let send = |to: Transport, mut request: tonic::Request<v1::StatusRequest>| async move {
                // The cluster is compared below, once it is known whether the member serves.
                request.metadata_mut().remove(CLUSTER_ID);
                services::cluster(to.channel).status(request).await
            };
            let status = client.call_member(&plan, endpoint, v1::StatusRequest {}, &send).await?;
            if status.conflict.as_ref().is_some_and(|conflict| !conflict.is_serving) {
                return Ok(status);
            }

            let header = status.header.clone().unwrap_or_default().into();
            let leader = Some(status.leader_id).filter(|id| *id != 0);
            client.learn_from_read(endpoint, &header, leader)?;
            Ok(status)
        })
    }

    /// Hashes all data visible at `revision` on the member at `endpoint`. A `revision` of 0 selects the
    /// member's newest revision. Makes one attempt and never fails over.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client, revision: u64)
    /// # -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::CallOptions;
    ///
    /// let first = client.state_hash("10.0.0.1:7401", revision, CallOptions::default()).await?;
    /// let second = client.state_hash("10.0.0.2:7401", revision, CallOptions::default()).await?;
    /// assert_eq!(first.hash, second.hash, "the members have diverged");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `Compacted`, `FutureRevision`, `WrongCluster`; `Connection` or `Deadline` if the member does
    /// not answer; `Overloaded`.
    pub fn state_hash<'a>(
        &'a self,
        endpoint: &'a str,
        revision: Revision,
        options: CallOptions,
    ) -> BoxFuture<'a, Result<v1::StateHashResponse, Error>> {
        let endpoint = self.plain_address(endpoint);
        self.in_task(move |client| async move {
            let endpoint = &endpoint?;
            let plan = client.plan(Kind::Read, Route::Any, options)?;
            let send = |to: Transport, request| async move {
                MaintenanceClient::new(to.channel).state_hash(request).await
            };
            let request = v1::StateHashRequest { revision };
            let answer = client.call_member(&plan, endpoint, request, &send).await?;
            let cluster = answer.header.as_ref().map_or(0, |header| header.cluster_id);
            client.view().learn_cluster(endpoint, cluster)?;
            Ok(answer)
        })
    }

    /// Refreshes the member list if a member has failed, or if the call needs a leader or member address that
    /// is not yet known. Errors are ignored: if the members cannot be reached, the call itself fails.
    pub(crate) async fn refresh_if_needed(&self, plan: &Plan) {
        let needed = match plan.route {
            Route::Nearest => return self.measure_if_due(plan).await,
            Route::Member(id) => !self.view().knows(id),
            Route::Leader if self.view().of_leader().next().is_none() => self.refresh_due(REFRESH_INTERVAL),
            // A failed member may have been replaced.
            Route::Leader | Route::Any | Route::Follower => {
                let has_failed = |it: &Endpoint| it.state.is_proven() && it.state.down_until().is_some();
                self.view().listed().any(has_failed) && self.refresh_due(REFRESH_INTERVAL)
            }
        };
        if needed {
            let timeout = Some(REFRESH_TIMEOUT.min(plan.remaining() / 4));
            let options = CallOptions { timeout, ..CallOptions::default() };
            if let Err(error) = self.members(options).await {
                tracing::debug!(%error, "cannot read the member list");
            }
        }
    }

    /// Refreshes the member list in the background if it is stale.
    pub(crate) fn refresh_if_old(&self) {
        // A connection that was opened for a login has not brought the list.
        let is_first = self.view().has_met_cluster() && !self.inner.has_listed.swap(true, Relaxed);
        if is_first || self.refresh_due(MEMBERS_AGE_MAX) {
            let client = self.clone();
            // Failures are harmless: the next call refreshes the list if a member is unresponsive.
            tokio::spawn(async move { client.members(CallOptions::default()).await.map(drop) });
        }
    }

    /// Whether at least `interval` has passed since the member list was last refreshed. If so, resets the
    /// timer, and the caller performs the refresh. The timer starts when the client is created. A new client
    /// needs no immediate refresh, because any member forwards writes to the leader.
    fn refresh_due(&self, interval: Duration) -> bool {
        let mut refreshed = self.inner.refreshed.lock();
        let due = refreshed.elapsed() >= interval;
        if due {
            *refreshed = Instant::now();
        }
        due
    }

    /// Checks that a member is responsive before a write is sent to it.
    ///
    /// The kernel accepts connections and requests on behalf of a frozen process. A write sent to such a
    /// member would have an unknown outcome. Unless the member answered within the last second, it must
    /// therefore answer a request for the member list first. Reads need no such check, because they can be
    /// retried on another member.
    ///
    /// # Errors
    /// `Connection` if the member does not answer within half of the time until `deadline`; `WrongCluster`. In
    /// both cases, the write has not been sent.
    pub(crate) async fn check_responsive(
        &self,
        connection: &Arc<Connection>,
        token: Option<&Token>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let endpoint = &connection.address;
        if self.view().endpoint(endpoint).state.silence(Instant::now()) < RESPONSIVE_FOR {
            return Ok(());
        }
        let time = deadline.saturating_duration_since(Instant::now());
        let limit = self.inner.settings.connect_timeout.min(time / 2);
        let failure = match timeout(limit, connection.probe(token)).await {
            Ok(Ok(answer)) => {
                self.learn_members(endpoint, &answer).inspect_err(|_| self.disconnect(connection))?;
                None
            }
            // Any error other than a connection error shows that the member is responsive. If the error also
            // affects the write, the write itself will report it.
            Ok(Err(status)) => match convert::from_status(&status, endpoint, RequestKind::Read) {
                Error::Connection { why, .. } => Some(why),
                _ => None,
            },
            Err(_) => Some(format!("connected, but no answer within {} ms", limit.as_millis())),
        };
        let Some(why) = failure else {
            self.record(endpoint, Observation::Responded);
            return Ok(());
        };
        self.disconnect(connection);
        Err(not_connected(endpoint, why))
    }

    /// Updates the client's view of the cluster from a member list.
    ///
    /// # Errors
    /// `WrongCluster`.
    pub(crate) fn learn_members(&self, endpoint: &str, answer: &v1::MembersResponse) -> Result<(), Error> {
        self.view().learn_members(endpoint, answer)?;
        self.inner.has_listed.store(true, Relaxed);
        Ok(())
    }
}
