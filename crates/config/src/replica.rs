//! The settings of replicas that all have the same list of addresses.

use std::{collections::BTreeMap, path::PathBuf};

use quorate_types::NodeId;

use crate::{Config, MemberAddr};

impl Config {
    /// Returns the configuration of one replica of a program. `own` is its peer address, and `peers` are those of all
    /// replicas. These settings stay right for the replica's whole life, even if it loses its disk.
    ///
    /// ```
    /// # use quorate_config as quorate;
    /// let config = quorate::Config::replica("data", "app2:7501", ["app1:7501", "app2:7501", "app3:7501"]);
    /// assert_eq!(config.validate(), Ok(()));
    /// ```
    pub fn replica(
        data_dir: impl Into<PathBuf>,
        own: impl Into<String>,
        peers: impl IntoIterator<Item = impl Into<String>>,
    ) -> Config {
        let peers = peers.into_iter().map(Into::into).collect();
        Config { data_dir: data_dir.into(), advertise_peer: own.into(), peers, ..Config::default() }
    }

    /// The members with which the `peers` bootstrap a cluster. Each announces its client address later.
    #[doc(hidden)]
    pub fn founding_peers(&self) -> BTreeMap<NodeId, MemberAddr> {
        let addr = |peer: &String| MemberAddr { peer: peer.clone(), client: String::new() };
        (1..).zip(self.peers.iter().take(self.voters_max).map(addr)).collect()
    }

    pub(crate) fn check_peers(&self) -> Result<(), String> {
        let others = [
            ("id", self.id != 0),
            ("members", !self.members.is_empty()),
            ("join", !self.join.is_empty()),
            ("learner", self.learner),
            ("replace", self.replace != 0),
        ];
        if let Some((setting, _)) = others.iter().find(|(_, is_set)| *is_set) {
            return Err(format!(
                "with peers, the replicas choose their ids and roles themselves: omit {setting}"
            ));
        }
        if self.advertise_peer.is_empty() {
            return Err("peers needs advertise_peer: this replica's own address in that list".into());
        }
        if !self.peers.contains(&self.advertise_peer) {
            let (own, peers) = (&self.advertise_peer, self.peers.join(", "));
            return Err(format!(
                "advertise_peer is {own}, which is not among the peers ({peers}): each replica needs its own name in \
                 that list, and a name that leads to several replicas does not work"
            ));
        }
        Ok(())
    }
}
