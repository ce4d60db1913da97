//! What a member says about itself.

use std::time::Duration;

use quorate_client::{
    Client,
    pb::v1::{MemberRole, StatusResponse},
};
use quorate_types::{CallOptions, Error, Revision};
use serde::Serialize;

use super::LEASE;

const TIMEOUT: Duration = Duration::from_secs(1);

/// The role that a member believes it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Leader,
    Follower,
    Candidate,
    /// The member cannot be reached.
    #[default]
    Down,
}

/// The latest status of a member.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Status {
    pub role: Role,
    pub term: u64,
    pub revision: Revision,
    /// What is left of a leader's lease, by its own clock.
    pub lease_left_ms: u64,
}

pub async fn ask(client: &Client, addr: &str) -> Result<StatusResponse, Error> {
    client.status(addr, CallOptions { timeout: Some(TIMEOUT), ..CallOptions::default() }).await
}

impl Status {
    /// Takes in the result of [`ask`]. A silent member keeps its role: it is paused or slow, and still believes it.
    pub fn update(&mut self, answer: Result<StatusResponse, Error>) {
        match answer {
            Ok(answer) => *self = Status::from(answer),
            Err(Error::Deadline { .. } | Error::Overloaded { .. }) => self.lease_left_ms = 0,
            Err(_) => *self = Status { role: Role::Down, lease_left_ms: 0, ..*self },
        }
    }
}

impl From<StatusResponse> for Status {
    fn from(answer: StatusResponse) -> Status {
        let role = match answer.role() {
            MemberRole::RoleLeader => Role::Leader,
            MemberRole::RoleCandidate => Role::Candidate,
            MemberRole::RoleStopped => Role::Down,
            _ => Role::Follower,
        };
        let renewed_ms_ago = answer.leader_contact_age_ms.filter(|_| role == Role::Leader);
        let lease_left_ms = renewed_ms_ago.map_or(0, |age| (LEASE.as_millis() as u64).saturating_sub(age));
        let header = answer.header.unwrap_or_default();
        Status { role, term: header.term, revision: header.revision, lease_left_ms }
    }
}
