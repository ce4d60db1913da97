//! Asks the process at a peer address to identify itself. Every failure, even a refused connection, counts as a
//! missing answer, and never as proof that no member lives there.

use std::{collections::BTreeMap, io, slice, sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all, ready};
use quorate_common::env::{BoxIo, Env, Listener, Net};
use quorate_config::{Config, discover};
use quorate_identity::{Ancestry, Answer, Found, Leader, Record, Target};
use quorate_raft::{
    peer_clients::{PeerClient, PeerClients},
    timeouts::Timeouts,
    wire::{IdentifyReply, IdentifyRequest},
};
use quorate_types::{Error, NodeId, phrases};
use tokio::time::timeout;

/// How a call reaches an address, and what it tells the receiver.
#[derive(Clone, Copy)]
pub enum Via<'a> {
    /// On the connection that this member keeps to the member with this id. The call names the cluster, so a process
    /// that has lost that member's data learns of it.
    Member(NodeId),
    /// On a new connection, and only the member with this id may answer. `peer_dial` applies.
    Expected(NodeId),
    /// On a new connection, because an open one still leads to the old machine after a name has been given to another.
    /// Any process may answer.
    Anybody,
    /// Like [`Via::Anybody`], to one of the addresses that the name has been resolved to.
    Host(&'a str),
}

/// The reply of each host behind an address, or why there is none.
pub type Replies = BTreeMap<String, Result<IdentifyReply, Error>>;

#[derive(Clone)]
pub struct Calls {
    me: NodeId,
    net: Arc<dyn Net>,
    peer_dial: BTreeMap<NodeId, String>,
    limit: Duration,
    /// The connections to the other members, once this one has a cluster.
    members: Option<Arc<PeerClients>>,
    /// The entry whose checksum a leader should name.
    compared_index: Option<u64>,
}

impl Calls {
    pub fn new(config: &Config, env: &Env) -> Calls {
        let (peer_dial, limit) = (config.peer_dial.clone(), Timeouts::new(config).probe());
        Calls { me: config.id, net: env.net(), peer_dial, limit, members: None, compared_index: None }
    }

    pub fn with_members(self, members: Arc<PeerClients>) -> Calls {
        Calls { members: Some(members), ..self }
    }

    pub fn comparing(&self, compared_index: Option<u64>) -> Calls {
        Calls { compared_index, ..self.clone() }
    }

    /// Makes one call to an address, and limits its time. The error names the address.
    pub async fn call<T>(
        &self,
        route: Via<'_>,
        address: &str,
        send: impl AsyncFnOnce(PeerClient) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let anonymous = |net| PeerClients::anonymous(net, BTreeMap::new()).to(0, address);
        let client = match (route, &self.members) {
            (Via::Member(id), Some(members)) => members.to(id, address),
            (Via::Member(id) | Via::Expected(id), _) => {
                // A member refuses a call from its own id.
                let from = if id == self.me { 0 } else { self.me };
                PeerClients::new(from, 0, self.net.clone(), self.peer_dial.clone()).to(id, address)
            }
            (Via::Anybody, _) => anonymous(self.net.clone()),
            (Via::Host(host), _) => {
                anonymous(Arc::new(OneHost { net: self.net.clone(), host: host.to_owned() }))
            }
        };
        let late = |_| Err(Error::deadline(format!("an answer from {address}")));
        let outcome = timeout(self.limit, send(client.map_err(|error| at(address, error))?)).await;
        outcome.unwrap_or_else(late).map_err(|error| at(address, error))
    }

    pub async fn identify(&self, route: Via<'_>, address: &str) -> Result<IdentifyReply, Error> {
        let request =
            IdentifyRequest { wants_log: true, compared_index: self.compared_index, lost_revision: None };
        self.call(route, address, async |mut client| client.identify(request).await).await
    }

    /// Asks whichever process is where this member would dial the member `id`.
    pub async fn identify_in_place_of(&self, id: NodeId, address: &str) -> Result<IdentifyReply, Error> {
        self.identify(Via::Anybody, self.peer_dial.get(&id).map_or(address, String::as_str)).await
    }

    /// Asks a member which process it finds at the address of the member `wanted`.
    pub async fn locate(&self, route: Via<'_>, address: &str, wanted: NodeId) -> Option<Found> {
        let found = self.call(route, address, async |mut client| client.locate(wanted).await).await.ok()?;
        Some(Found { address: found.peer_addr, process: found.process })
    }

    /// Asks the member `id` whether it knows this one as removed. Any call that only members may make shows that.
    pub async fn reports_removal(&self, id: NodeId, address: &str) -> bool {
        let located =
            self.call(Via::Member(id), address, async |mut client| client.locate(self.me).await).await;
        matches!(located, Err(Error::Removed(_)))
    }

    /// Asks every host that a target stands for.
    pub async fn ask(&self, target: &Target) -> Replies {
        let hosts = match self.hosts(target).await {
            Ok(hosts) => hosts,
            Err(error) => return [(target.address().clone(), Err(error))].into(),
        };
        let replies = join_all(hosts.iter().map(|host| self.ask_host(target, host))).await;
        hosts.into_iter().zip(replies).collect()
    }

    async fn hosts(&self, target: &Target) -> Result<Vec<String>, Error> {
        let address = target.address();
        match target {
            Target::OwnName(_) => {
                let resolved = timeout(self.limit, self.net.resolve(address.clone())).await;
                resolved
                    .ok()
                    .and_then(Result::ok)
                    .ok_or_else(|| Error::deadline(format!("a lookup of {address}")))
            }
            Target::Listed(_) => discover(slice::from_ref(address)).await,
            Target::Member(..) | Target::InPlaceOf(..) | Target::Expected(..) => Ok(vec![address.clone()]),
        }
    }

    async fn ask_host(&self, target: &Target, host: &str) -> Result<IdentifyReply, Error> {
        match target {
            Target::Member(id, _) => match self.identify(Via::Member(*id), host).await {
                // A process with another id refuses the call.
                Err(Error::WrongCluster(_)) => self.identify_in_place_of(*id, host).await,
                reply => reply,
            },
            Target::InPlaceOf(id, _) => self.identify_in_place_of(*id, host).await,
            Target::Expected(id, _) => self.identify(Via::Expected(*id), host).await,
            Target::Listed(_) => self.identify(Via::Anybody, host).await,
            Target::OwnName(name) => self.identify(Via::Host(host), name).await,
        }
    }

    /// Asks all targets at once.
    pub async fn ask_all(&self, targets: Vec<Target>) -> Vec<(Target, Replies)> {
        let replies = join_all(targets.iter().map(|target| self.ask(target))).await;
        targets.into_iter().zip(replies).collect()
    }
}

/// Adds the replies of a target to a record.
pub fn observe(record: &mut Record, target: &Target, replies: Replies) {
    record.observe(target.address(), answers(replies, answer));
}

/// Converts replies to the form in which a record keeps them.
pub fn answers(
    replies: Replies,
    convert: impl Fn(IdentifyReply) -> Answer,
) -> BTreeMap<String, Result<Answer, String>> {
    let replies = replies.into_iter();
    replies.map(|(host, reply)| (host, reply.map(&convert).map_err(|error| error.to_string()))).collect()
}

/// Converts a reply, without comparing logs.
pub fn answer(reply: IdentifyReply) -> Answer {
    let leader = leader(&reply);
    let origin = Ancestry {
        predecessors: reply.predecessors.into_iter().collect(),
        address: reply.origin_addr,
        list: reply.origin_list.into_iter().collect(),
    };

    Answer {
        process: reply.process,
        member_id: reply.member_id,
        cluster_id: reply.cluster_id,
        has_data: reply.initialized,
        is_vacant: reply.is_vacant,
        left: reply.left_cluster_id,
        peers: reply.peers,
        founders: reply.founders,
        is_serving: reply.is_serving.unwrap_or_default(),
        stands_aside_for: reply.gives_way_to.into_iter().collect(),
        has_moved: reply.has_moved,
        reports_removal: false,
        leader,
        revision: reply.revision,
        origin: Some(origin).filter(|origin| !origin.predecessors.is_empty()),
        voters: reply.voter_addrs,
    }
}

fn leader(reply: &IdentifyReply) -> Option<Leader> {
    let log = reply.leader_log.as_ref()?;
    let followers = log.followers.clone().into_iter().collect();
    Some(Leader { term: log.vote?.term, followers, lacks_commits: false })
}

/// Rewrites the error of a call to a peer so that it names the address, and the settings for TLS if they are missing.
pub fn at(address: &str, error: Error) -> Error {
    let why = match error {
        error if phrases::needs_tls(&error) => {
            "it accepts only TLS: set peer_tls_cert, peer_tls_key and peer_tls_ca".to_owned()
        }
        Error::Connection { why, .. } => why,
        error => return error,
    };
    Error::Connection { endpoint: address.to_owned(), why, maybe_committed: false }
}

/// A network in which every name leads to one host.
struct OneHost {
    net: Arc<dyn Net>,
    host: String,
}

impl Net for OneHost {
    fn resolve(&self, _: String) -> BoxFuture<'static, io::Result<Vec<String>>> {
        Box::pin(ready(Ok(vec![self.host.clone()])))
    }

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        self.net.dial(addr)
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Listener>> {
        self.net.listen(addr)
    }
}
