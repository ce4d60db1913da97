//! Status requests to individual members, over direct connections that injected network faults do
//! not affect.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_check::history::FinalState;
use quorate_client::{Client, ClientBuilder, Credentials, TlsFiles, api::KvApi, pb::v1::StatusResponse};
use quorate_types::{CallOptions, Error, NodeId, Revision};
use tokio::time::{Instant, sleep};

use super::etcd::EtcdClient;

/// Timeout for a status request to a member of an existing cluster.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a status request to a member that may be down.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for hashing a member's whole state.
const HASH_TIMEOUT: Duration = Duration::from_secs(30);

/// A client that queries each member's status directly. A member that has replaced another at the same
/// address is known here by the id of the first member at that address.
#[derive(Clone)]
pub struct Monitor {
    client: Client,
    /// Replaces `client` if the members are etcd's.
    etcd: Option<EtcdClient>,
    tls: Option<TlsFiles>,
    credentials: Option<Credentials>,
    members: BTreeMap<NodeId, String>,
    /// The members of an existing cluster that have no address in `members`.
    hidden: BTreeSet<NodeId>,
    /// The latest replacement of each member that was replaced.
    replacements: Arc<Mutex<BTreeMap<NodeId, NodeId>>>,
}

impl Monitor {
    /// Creates a monitor for members with known ids and client addresses.
    ///
    /// # Errors
    /// `Invalid` if an address is malformed.
    pub fn new(members: BTreeMap<NodeId, String>, tls: Option<TlsFiles>) -> Result<Monitor, Error> {
        let client =
            ClientBuilder::new(members.values().cloned()).tls(tls.clone()).sessions(false).build()?;

        Ok(Monitor {
            client,
            etcd: None,
            tls,
            credentials: None,
            members,
            hidden: BTreeSet::new(),
            replacements: Arc::default(),
        })
    }

    /// Creates a monitor for an existing cluster by querying the members for their ids.
    ///
    /// # Errors
    /// Fails if no member answers.
    pub async fn discover(
        endpoints: &[String],
        tls: Option<TlsFiles>,
        credentials: Option<Credentials>,
    ) -> Result<Monitor, Error> {
        let client = ClientBuilder::new(endpoints.to_vec()).tls(tls.clone()).credentials(credentials.clone());
        let client = client.sessions(false).build()?;
        let listed = client.members(timeout(DISCOVERY_TIMEOUT)).await?.members;

        // An endpoint may be a balancer, so a member's own address replaces it.
        let addresses: Vec<_> =
            endpoints.iter().chain(listed.iter().map(|member| &member.client_addr)).collect();
        let answers =
            join_all(addresses.iter().map(|address| client.status(address, timeout(DISCOVERY_TIMEOUT))))
                .await;

        let mut members = BTreeMap::new();
        for (address, answer) in addresses.into_iter().zip(answers) {
            match answer {
                Ok(status) => drop(members.insert(status.id, address.clone())),
                Err(error @ Error::WrongCluster(_)) if endpoints.contains(address) => return Err(error),
                Err(_) => {}
            }
        }

        let hidden = listed.iter().map(|member| member.id).filter(|id| !members.contains_key(id)).collect();
        Ok(Monitor { client, etcd: None, tls, credentials, members, hidden, replacements: Arc::default() })
    }

    /// Makes all further calls with these credentials.
    pub(crate) fn log_in(&mut self, credentials: Credentials) -> Result<(), Error> {
        self.credentials = Some(credentials);
        self.client = self.builder(self.members.values()).sessions(false).build()?;
        Ok(())
    }

    fn builder(&self, endpoints: impl IntoIterator<Item = impl Into<String>>) -> ClientBuilder {
        ClientBuilder::new(endpoints).tls(self.tls.clone()).credentials(self.credentials.clone())
    }

    /// Creates a monitor for etcd's members. Their ids must be 1, 2, ….
    pub(crate) fn of_etcd(
        members: BTreeMap<NodeId, String>,
        tls: Option<TlsFiles>,
    ) -> Result<Monitor, Error> {
        let etcd = EtcdClient::new(&members.values().cloned().collect::<Vec<_>>(), tls.clone(), 0)?;
        Ok(Monitor { etcd: Some(etcd), ..Monitor::new(members, tls)? })
    }

    /// Creates a monitor for an existing etcd cluster. Fails if a member does not answer.
    pub(crate) async fn discover_etcd(endpoints: &[String], tls: Option<TlsFiles>) -> Result<Monitor, Error> {
        let monitor = Monitor::of_etcd((1..).zip(endpoints.iter().cloned()).collect(), tls)?;
        for id in monitor.ids() {
            monitor.status_within(id, DISCOVERY_TIMEOUT).await?;
        }
        Ok(monitor)
    }

    /// The ids of all members.
    pub fn ids(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    /// The ids of all members, including those that cannot be reached.
    pub(crate) fn listed(&self) -> BTreeSet<NodeId> {
        self.members.keys().chain(&self.hidden).copied().collect()
    }

    /// Whether each member has an address of its own. Behind a balancer, a client cannot choose its member.
    pub(crate) fn reaches_each_member(&self) -> bool {
        self.hidden.is_empty()
    }

    pub(crate) fn leave_out(&mut self, ids: &[NodeId]) {
        self.members.retain(|id, _| !ids.contains(id));
    }

    /// Like [`Monitor::leader`], but takes any member's word if the leader itself may be out of reach.
    pub(crate) async fn reported_leader(&self) -> Option<(NodeId, u64)> {
        if self.reaches_each_member() {
            return self.leader().await;
        }
        let listed = self.client.members(timeout(STATUS_TIMEOUT)).await.ok()?;
        Some((listed.members.iter().find(|member| member.is_leader)?.id, listed.header?.term))
    }

    /// The id in the cluster of the member that now runs at the address of member `id`.
    pub(crate) fn member_at(&self, id: NodeId) -> NodeId {
        self.replacements.lock().get(&id).copied().unwrap_or(id)
    }

    pub(crate) fn record_replacement(&self, id: NodeId, replacement: NodeId) {
        self.replacements.lock().insert(id, replacement);
    }

    /// Creates a client that knows only one member's address, and nothing about its cluster.
    pub(crate) fn new_client_of(&self, id: NodeId) -> Result<Client, Error> {
        self.builder([self.addr(id)?]).sessions(false).build()
    }

    fn addr(&self, id: NodeId) -> Result<&str, Error> {
        let unknown = || Error::Invalid(format!("there is no member {id}"));
        self.members.get(&id).map(String::as_str).ok_or_else(unknown)
    }

    /// Creates a client that starts with all members but `id`, and opens no session.
    pub(crate) fn new_client_without(&self, id: NodeId) -> Result<Client, Error> {
        let others = self.members.iter().filter(|(other, _)| **other != id).map(|(_, endpoint)| endpoint);
        self.builder(others).sessions(false).build()
    }

    /// Returns the underlying client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Fetches a member's status.
    ///
    /// # Errors
    /// Fails if the member does not answer within half a second.
    pub async fn status(&self, id: NodeId) -> Result<StatusResponse, Error> {
        self.status_within(id, STATUS_TIMEOUT).await
    }

    async fn status_within(&self, id: NodeId, limit: Duration) -> Result<StatusResponse, Error> {
        let addr = self.addr(id)?;
        match &self.etcd {
            Some(etcd) => etcd.status(id, limit).await,
            None => self.client.status(addr, timeout(limit)).await,
        }
    }

    /// Discards the history before `revision`.
    pub(crate) async fn compact(&self, revision: Revision, options: CallOptions) -> Result<(), Error> {
        match &self.etcd {
            Some(etcd) => etcd.compact(revision).await,
            None => self.client.compact(revision, options).await.map(drop),
        }
    }

    /// Defragments a member's files. Quorate also offers this only through etcd's API.
    pub(crate) async fn defragment(&self, id: NodeId) -> Result<(), Error> {
        EtcdClient::new(&[self.addr(id)?.to_owned()], self.tls.clone(), 0)?.defragment().await
    }

    /// Returns the current leader and its term. If several members claim leadership, the one with the
    /// highest term wins.
    pub async fn leader(&self) -> Option<(NodeId, u64)> {
        let answers = join_all(self.members.keys().map(|id| self.status(*id))).await;
        let answers = self.members.keys().zip(answers).filter_map(|(id, status)| Some((*id, status.ok()?)));
        let leaders = answers.filter(|(_, status)| status.leader_id == status.id);
        let terms = leaders.map(|(id, status)| (id, status.header.map_or(0, |header| header.term)));
        terms.max_by_key(|(_, term)| *term)
    }

    /// Waits until all members are ready and have caught up with the member that was initially
    /// furthest ahead. Returns the revision that all have reached. Clients may continue to write
    /// during this time.
    ///
    /// # Errors
    /// Fails if the members have not converged within `limit`. The error explains why.
    pub async fn wait_converged(&self, limit: Duration) -> Result<Revision, String> {
        let deadline = Instant::now() + limit;
        let mut target = None;

        loop {
            let why = match self.revisions().await {
                Ok(revisions) => {
                    // The target is fixed once, because the members might never reach one that moves with each write.
                    let highest = revisions.values().copied().max().unwrap_or_default();
                    let target = *target.get_or_insert(highest);
                    if revisions.values().all(|revision| *revision >= target) {
                        return Ok(target);
                    }

                    let each = revisions.iter().map(|(id, revision)| format!("member {id} is at {revision}"));
                    format!("the target is revision {target}, but {}", Vec::from_iter(each).join(", "))
                }
                Err(why) => why,
            };

            if Instant::now() >= deadline {
                return Err(format!("the members did not converge within {limit:?}: {why}"));
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Returns the revision of each member. Fails unless all members are ready.
    async fn revisions(&self) -> Result<BTreeMap<NodeId, Revision>, String> {
        let mut revisions = BTreeMap::new();
        for id in self.members.keys() {
            let status = self.status(*id).await.map_err(|error| format!("member {id}: {error}"))?;
            if !status.ready {
                return Err(format!("member {id} is not ready"));
            }
            revisions.insert(*id, status.header.map_or(0, |header| header.revision));
        }
        Ok(revisions)
    }

    /// Returns the hash of each member's state at `revision`.
    ///
    /// # Errors
    /// Fails if a member does not answer.
    pub async fn final_states(&self, revision: Revision) -> Result<Vec<FinalState>, Error> {
        if let Some(etcd) = &self.etcd {
            return etcd.final_states(revision, HASH_TIMEOUT).await;
        }

        let mut states = Vec::new();
        for (id, addr) in &self.members {
            let answer = self.client.state_hash(addr, revision, timeout(HASH_TIMEOUT)).await?;
            let node = answer.header.map_or(*id, |header| header.member_id);
            states.push(FinalState { node, revision, hash: answer.hash });
        }
        Ok(states)
    }
}

fn timeout(timeout: Duration) -> CallOptions {
    CallOptions { timeout: Some(timeout), ..CallOptions::default() }
}
