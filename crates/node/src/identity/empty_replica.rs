//! The peer port of a replica that has no cluster yet. It tells the others so, and lets the first one enrol it.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_config::Config;
use quorate_identity::Call;
use quorate_raft::{service::BootstrapHandler, types::Peer, wire::IdentifyReply};
use quorate_types::{ClusterId, Error, NodeId};

use super::{founding::check_founders, introduction, settings};
use crate::data_dir::identity::{DataDir, Identity};

pub struct EmptyReplica {
    /// The settings with which this replica would be a founding member.
    founding: Config,
    /// The random number of this process.
    process: u64,
    /// The cluster from which this replica was removed. Such a replica founds no other.
    left: Option<ClusterId>,
    /// `None` once the replica has a cluster. Locked while the identity is written.
    dir: Mutex<Option<Arc<DataDir>>>,
}

impl EmptyReplica {
    pub fn new(founding: Config, dir: Arc<DataDir>, process: u64, left: Option<ClusterId>) -> EmptyReplica {
        EmptyReplica { founding, process, left, dir: Mutex::new(Some(dir)) }
    }

    /// Makes sure that no call changes the data directory from now on.
    pub fn close(&self) {
        self.dir.lock().take();
    }
}

impl BootstrapHandler for EmptyReplica {
    /// Reports no cluster id, even after this replica has been enrolled, because a later enrolment may replace that
    /// one.
    fn identify(&self) -> IdentifyReply {
        let introduction = introduction(&settings(&self.founding, self.process));
        IdentifyReply { is_vacant: self.left.is_none(), left_cluster_id: self.left, ..introduction }
    }

    /// Replaces an earlier enrolment. That loses nothing, because this replica has never voted.
    fn found(&self, cluster_id: ClusterId, members: BTreeMap<NodeId, Peer>) -> Result<(), Error> {
        check_founders(&self.founding, cluster_id, &members)?;
        if let Some(left) = self.left {
            return Err(Error::WrongCluster(format!(
                "this replica was removed from cluster {left}, and founds no other"
            )));
        }
        let dir = self.dir.lock();
        dir.as_ref().ok_or(Error::ShuttingDown)?.enrol(&Identity::new(&self.founding, cluster_id))?;
        Ok(())
    }

    fn called_by_stranger(&self, _: Call, _: &str) {}
}
