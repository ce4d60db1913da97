//! Moves reads away from a member that has lost its leader. Such a member still serves weak reads, from data that no longer
//! changes.
//!
//! A read's evidence only raises the suspicion. The client then surveys the members in the background, and ranks a member last
//! if it names no leader while another member names one. An election or a lost quorum therefore moves no read. Reads repeat
//! the survey until the member has a leader again, so none of them has to try that member, and an idle client sends nothing.

use std::time::Duration;

use futures::future::join_all;
use quorate_types::{CallOptions, Evidence, Route};
use tokio::time::Instant;

use super::{retry::Kind, routing::Observation};
use crate::{
    Client,
    connection::{pipeline::Transport, services},
    pb::v1::MembersRequest,
};

/// A member is suspect if its data, or its last contact with the leader, is this old.
const SUSPECT_AGE: Duration = Duration::from_secs(2);

/// The least time between two surveys, and the timeout of each.
const SURVEY_INTERVAL: Duration = Duration::from_secs(2);

/// The least age of a connection that is replaced because its member has no leader. Without a quorum, no new one does better.
const CONNECTION_AGE_MIN: Duration = Duration::from_secs(5);

impl Client {
    /// Starts a survey in the background if one is due after the member at `address` has served a read.
    pub(crate) fn review_evidence(&self, address: &str, route: Route, evidence: &Evidence) {
        if matches!(route, Route::Leader | Route::Member(_)) {
            return;
        }
        let is_suspect = evidence.leader_contact_age.is_none_or(|age| age >= SUSPECT_AGE)
            || evidence.staleness_bound.is_some_and(|age| age >= SUSPECT_AGE);

        let mut view = self.view();
        if !is_suspect && !view.listed().any(|it| it.state.is_cut_off()) {
            return;
        }

        // A single endpoint keeps the reads at its address, but a balancer there may lead to a better member.
        let endpoint = view.endpoint(address);
        let is_only_endpoint = !self.inner.has_several_endpoints && endpoint.is_configured();
        let may_redial = is_suspect && endpoint.may_be_balancer() && !self.inner.settings.is_confined;
        if (is_only_endpoint && !may_redial) || !view.begin_survey(SURVEY_INTERVAL, Instant::now()) {
            return;
        }
        drop(view);

        if is_only_endpoint {
            tokio::spawn(self.clone().redial_if_leaderless(address.to_owned()));
        } else {
            tokio::spawn(self.clone().survey());
        }
    }

    async fn survey(self) {
        let addresses = self.addresses(|_| true);
        let reports = join_all(addresses.iter().map(|address| self.names_leader(address))).await;
        let has_choice = reports.contains(&Some(true));

        let mut view = self.view();
        for (address, report) in addresses.iter().zip(reports) {
            let is_cut_off = has_choice && report == Some(false);
            let endpoint = view.endpoint(address);
            if is_cut_off && !endpoint.state.is_cut_off() {
                tracing::warn!(endpoint = %address, "a member has lost its leader, so reads prefer the others");
            }
            endpoint.record(Observation::CutOff(is_cut_off), Instant::now());
        }
    }

    async fn redial_if_leaderless(self, address: String) {
        let connection = self.view().endpoint(&address).connection().cloned();
        let Some(connection) = connection.filter(|it| it.opened.elapsed() >= CONNECTION_AGE_MIN) else {
            return;
        };

        if self.names_leader(&address).await == Some(false) {
            self.disconnect(&connection);
        }
    }

    /// Returns whether the member at `address` names a leader, or `None` if no member of this cluster responds there.
    async fn names_leader(&self, address: &str) -> Option<bool> {
        let options = CallOptions { timeout: Some(SURVEY_INTERVAL), ..CallOptions::default() };
        let plan = self.plan(Kind::Read, Route::Any, options).ok()?;
        let send =
            |to: Transport, request| async move { services::cluster(to.channel).members(request).await };

        let list = self.call_member(&plan, address, MembersRequest {}, &send).await.ok()?;
        self.learn_members(address, &list).ok()?;
        Some(list.members.iter().any(|member| member.is_leader))
    }
}
