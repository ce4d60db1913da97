//! The peer port of a replica that has no cluster yet. It tells the others so, and lets the first one enrol it.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_config::Config;
use quorate_raft::{
    envelope::Envelope, format::LOG_FORMAT, service::BootstrapHandler, types::Peer, wire::IdentifyReply,
};
use quorate_types::{ClusterId, Error, NodeId};

use super::{as_founding_member, as_member};
use crate::data_dir::{
    bootstrap::check_founders,
    identity::{DataDir, Identity},
};

pub struct Lobby {
    /// The settings with which this replica would be a founding member.
    pub founding: Config,
    /// The random number of this process.
    pub process: u64,
    /// `None` once the replica has left the lobby. Locked while the identity is written.
    dir: Mutex<Option<Arc<DataDir>>>,
}

impl Lobby {
    pub fn new(config: &Config, dir: Arc<DataDir>, process: u64) -> Lobby {
        let founding = as_founding_member(config).unwrap_or_else(|| as_member(config, NodeId::MAX));
        Lobby { founding, process, dir: Mutex::new(Some(dir)) }
    }

    /// Makes sure that no call changes the data directory from now on.
    pub fn close(&self) {
        self.dir.lock().take();
    }
}

impl BootstrapHandler for Lobby {
    /// Names no cluster even after an enrolment, because a later one may replace it.
    fn identify(&self) -> IdentifyReply {
        IdentifyReply {
            member_id: self.founding.id,
            process: self.process,
            format: LOG_FORMAT,
            peers: self.founding.peers.clone(),
            is_vacant: true,
            founders: self.founding.founding_peers().len() as u32,
            ..IdentifyReply::default()
        }
    }

    /// Replaces an earlier enrolment. That loses nothing, because this replica has never voted.
    fn found(&self, cluster_id: ClusterId, members: BTreeMap<NodeId, Peer>) -> Result<(), Error> {
        check_founders(&self.founding, cluster_id, &members)?;
        let dir = self.dir.lock();
        dir.as_ref().ok_or(Error::ShuttingDown)?.enrol(&Identity::new(&self.founding, cluster_id))
    }

    fn called_by_stranger(&self, _: Envelope) {}

    fn called_by_other_leader(&self, _: Envelope) {}
}
