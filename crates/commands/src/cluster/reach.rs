//! Finds the address at which this client reaches each member, and asks the member for its status there.
//!
//! The endpoints are tried first, because the advertised addresses may lead nowhere from here, as with a tunnel or the
//! published ports of containers. Only a member that no endpoint leads to is tried at its advertised address.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use quorate_client::pb::v1;
use quorate_types::{CallOptions, Error, NodeId};

use super::{Answers, why_aside};
use crate::Context;

/// The statuses of the endpoints and the members.
pub struct Survey<'a> {
    members: &'a [v1::Member],
    at_endpoints: Answers<v1::StatusResponse>,
    at_advertised: Answers<v1::StatusResponse>,
    endpoints_defaulted: bool,
}

impl<'a> Survey<'a> {
    /// Asks the endpoints, and then the remaining `members`. `timeout` limits each of the two rounds, and a lookup.
    pub async fn take(context: &Context<'_>, members: &'a [v1::Member], timeout: Duration) -> Survey<'a> {
        let mut survey = Survey {
            members,
            at_endpoints: ask_endpoints(context, timeout).await,
            at_advertised: Vec::new(),
            endpoints_defaulted: context.global.endpoints_defaulted,
        };

        let is_found = |id| survey.status_of(id).is_some_and(|status| why_aside(status).is_none());
        let remaining = members.iter().filter(|member| !is_found(member.id));
        let mut advertised: BTreeSet<_> = remaining.map(|member| member.client_addr.clone()).collect();
        let is_new = |address: &String| survey.at_endpoints.iter().all(|(asked, _)| asked != address);
        advertised.retain(|address| !address.is_empty() && is_new(address));
        survey.at_advertised = ask(context, &Vec::from_iter(advertised), timeout).await;
        survey
    }

    /// Returns the status of a member, if it has answered anywhere.
    pub fn status_of(&self, id: NodeId) -> Option<&v1::StatusResponse> {
        self.find(id).map(|(_, status)| status)
    }

    /// Returns the answers to show: one for each endpoint that the user has named. The default endpoints are a guess, so
    /// with those there is one for each member, and one for each other process that stands aside.
    pub(crate) fn rows(&self) -> Answers<v1::StatusResponse> {
        let mut rows: Vec<_> = self.members.iter().filter_map(|member| self.row_of(member)).collect();
        if !self.endpoints_defaulted || rows.is_empty() {
            return self.at_endpoints.clone();
        }

        for (address, status) in self.statuses() {
            if why_aside(status).is_some() && rows.iter().all(|(shown, _)| shown != address) {
                rows.push((address.clone(), Ok(status.clone())));
            }
        }
        rows
    }

    /// Returns `None` for a member that serves no clients.
    fn row_of(&self, member: &v1::Member) -> Option<(String, Result<v1::StatusResponse, Error>)> {
        if let Some((address, status)) = self.find(member.id) {
            return Some((address.clone(), Ok(status.clone())));
        }

        let (address, answer) = self.answers().find(|(address, _)| *address == member.client_addr)?;
        let answer = match answer {
            Ok(other) if why_aside(other).is_none() => Err(Error::Connection {
                endpoint: format!("member {} at {address}", member.id),
                why: format!("member {} answers there", other.id),
                maybe_committed: false,
            }),
            answer => answer.clone(),
        };
        Some((address.clone(), answer))
    }

    fn find(&self, id: NodeId) -> Option<(&String, &v1::StatusResponse)> {
        // A process that stands aside may have the same id in another cluster.
        let with_id = self.statuses().filter(|(_, status)| status.id == id);
        with_id.min_by_key(|(_, status)| why_aside(status).is_some())
    }

    fn statuses(&self) -> impl Iterator<Item = (&String, &v1::StatusResponse)> {
        self.answers().filter_map(|(address, answer)| Some((address, answer.as_ref().ok()?)))
    }

    fn answers(&self) -> impl Iterator<Item = &(String, Result<v1::StatusResponse, Error>)> {
        self.at_endpoints.iter().chain(&self.at_advertised)
    }
}

/// Returns the [rows](Survey::rows) for a command that also works while the members are unknown.
pub(super) async fn rows(context: &Context<'_>) -> Answers<v1::StatusResponse> {
    let mut members = Vec::new();
    if context.global.endpoints_defaulted
        && let Ok(answer) = context.client.members(context.options()).await
    {
        members = answer.members;
    }
    Survey::take(context, &members, context.global.timeout).await.rows()
}

/// Asks each address once. `srv:NAME` has an answer for each of its targets, or else the error of its lookup.
async fn ask_endpoints(context: &Context<'_>, timeout: Duration) -> Answers<v1::StatusResponse> {
    let ask_one = async |endpoint: &String| match context.client.addresses_of(endpoint, timeout).await {
        Ok(addresses) => ask(context, &addresses, timeout).await,
        Err(error) => vec![(endpoint.clone(), Err(error))],
    };

    let mut answers = join_all(context.global.endpoints.iter().map(ask_one)).await.concat();
    let mut seen = BTreeSet::new();
    answers.retain(|(address, _)| seen.insert(address.clone()));
    answers
}

async fn ask(context: &Context<'_>, addresses: &[String], timeout: Duration) -> Answers<v1::StatusResponse> {
    let options = CallOptions { timeout: Some(timeout), ..context.options() };
    let answers =
        join_all(addresses.iter().map(|address| context.client.status(address, options.clone()))).await;
    addresses.iter().cloned().zip(answers).collect()
}
