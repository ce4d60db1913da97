//! Finds the role of each member, and assigns the reads to the members.

use std::io;

use quorate_client::{Client, pb::v1};
use quorate_commands::{Context, GlobalArgs, Survey};
use quorate_types::{Error, Level, NodeId};
use serde::Serialize;

use super::reads::Read;

/// The members at the start of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Roles {
    /// The leader of the newest term.
    pub leader: NodeId,
    /// The members that follow this leader, including read replicas.
    pub followers: Vec<NodeId>,
    /// The members that respond to the client, but have no contact with this leader.
    pub cut_off: Vec<NodeId>,
    /// The members that have not reported their status. They get no reads, even if the leader is among them.
    pub unreachable: Vec<NodeId>,
    #[serde(skip)]
    pub(super) term: u64,
}

/// The work of one reader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Task {
    pub member: NodeId,
    pub level: Level,
    /// The name of the read, if the member has the role that this read is meant for.
    pub name: Option<&'static str>,
}

impl Roles {
    /// Asks each member for its status. This also opens the connections of `client`, and tells it which member is where.
    ///
    /// # Errors
    /// `NoLeader` if no member knows a leader.
    pub(super) async fn find(
        client: &Client,
        global: &GlobalArgs,
        members: &[v1::Member],
    ) -> Result<Roles, Error> {
        let context = Context { client: client.clone(), global: global.clone(), out: &mut io::sink() };
        let survey = Survey::take(&context, members, global.timeout).await;

        let term_of = |status: &v1::StatusResponse| status.header.as_ref().map_or(0, |header| header.term);
        let statuses = members.iter().filter_map(|member| survey.status_of(member.id));
        let newest = statuses.filter(|status| status.leader_id != 0).max_by_key(|status| term_of(status));
        let newest = newest.ok_or(Error::NoLeader)?;

        let mut roles = Roles { leader: newest.leader_id, term: term_of(newest), ..Roles::default() };
        for id in members.iter().map(|member| member.id) {
            match survey.status_of(id) {
                None => roles.unreachable.push(id),
                Some(_) if id == roles.leader => {}
                Some(status) if status.leader_id == roles.leader => roles.followers.push(id),
                Some(_) => roles.cut_off.push(id),
            }
        }
        Ok(roles)
    }

    /// Gives each read to the members that have its role. A member that is cut off gets every level, and so does
    /// a leader without followers.
    pub(super) fn assign(&self, reads: &[Read]) -> Vec<Task> {
        let leader = if self.unreachable.contains(&self.leader) { vec![] } else { vec![self.leader] };

        let mut tasks = Vec::new();
        for read in reads {
            let members = if read.is_for_leader { &leader } else { &self.followers };
            tasks.extend(members.iter().map(|&member| Task {
                member,
                level: read.level,
                name: Some(read.name),
            }));
        }

        let lone_leader = leader.iter().filter(|_| self.followers.is_empty());
        for &member in lone_leader.chain(&self.cut_off) {
            for read in reads {
                if !tasks.iter().any(|task| task.member == member && task.level == read.level) {
                    tasks.push(Task { member, level: read.level, name: None });
                }
            }
        }
        tasks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assigned(roles: Roles) -> String {
        let describe = |task: &Task| format!("{} {}", task.level, task.member);
        roles.assign(&Read::MAIN).iter().map(describe).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn the_role_of_a_member_decides_which_reads_it_gets() {
        let led = || Roles { leader: 1, ..Roles::default() };
        assert_eq!(assigned(led()), "linearizable 1, lease 1, eventual 1");
        assert_eq!(
            assigned(Roles { followers: vec![2], cut_off: vec![3], ..led() }),
            "linearizable 1, lease 1, linearizable 2, eventual 2, linearizable 3, lease 3, eventual 3"
        );
        assert_eq!(
            assigned(Roles { followers: vec![2], unreachable: vec![1, 3], ..led() }),
            "linearizable 2, eventual 2"
        );
    }
}
