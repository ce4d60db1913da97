//! A cluster whose member under test can be put into each state.

use std::{
    collections::BTreeMap,
    fs, io,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use quorate::{
    CallOptions, Client, ClientBuilder, Config, Error, KeyRange, KvApi, Limits, LogStoreKind, MemberAddr,
    MemberChange, Node, NodeId, Op, Server,
    node::{Disks, FreeSpace, Stores},
};
use quorate_common::env::{BoxIo, Env, Listener, Net, Tcp};
use quorate_store::{
    log::{OpenError, Owner, RaftLog},
    storage::Generations,
};
use tempfile::TempDir;
use tokio::{
    io::{copy_bidirectional, duplex},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::{
    node_and_client::member::options,
    support::{SOON, embedded, eventually, ports},
};

/// The deadline of every call.
pub const TIMEOUT: Duration = Duration::from_secs(10);

pub struct Cluster {
    /// The member under test. Member 1 is the first leader.
    pub subject: NodeId,
    env: Env,
    log_store: LogStoreKind,
    limits: Limits,
    links: Arc<Links>,
    disk: Arc<Disk>,
    configs: BTreeMap<NodeId, Config>,
    members: BTreeMap<NodeId, (Node, Server)>,
    dir: TempDir,
}

impl Cluster {
    pub async fn start(env: &Env, log_store: LogStoreKind, limits: Limits) -> Cluster {
        let mut cluster = Cluster {
            subject: 2,
            env: env.clone(),
            log_store,
            limits,
            links: Arc::default(),
            disk: Arc::default(),
            configs: BTreeMap::new(),
            members: BTreeMap::new(),
            dir: tempfile::tempdir().unwrap(),
        };
        let addr = |id| (id, MemberAddr { peer: ports::free_addr(), client: ports::free_addr() });
        let members = BTreeMap::from([1, 2, 3].map(addr));
        for id in 1..=3 {
            cluster.configs.insert(id, Config { id, members: members.clone(), ..cluster.config(id) });
        }

        let started = join_all([1, 2, 3].map(|id| cluster.launch(id))).await;
        cluster.members = (1..).zip(started).collect();
        embedded::elect(cluster.node(1)).await;
        cluster.await_ready().await;
        cluster.lead(1).await;
        cluster
    }

    fn config(&self, id: NodeId) -> Config {
        Config {
            data_dir: self.dir.path().join(id.to_string()),
            log_store: self.log_store,
            limits: self.limits.clone(),
            default_timeout: TIMEOUT,
            heartbeat: Duration::from_millis(100),
            election_timeout_min: Duration::from_millis(400),
            election_timeout_max: Duration::from_millis(800),
            staleness_interval: Duration::from_millis(400),
            index_bytes_max: 256 << 10,
            ..Config::default()
        }
    }

    async fn launch(&self, id: NodeId) -> (Node, Server) {
        let config = self.configs[&id].clone();
        let net = MemberNet { own: config.advertised().peer, links: self.links.clone() };
        let env = self.env.clone().with_net(Arc::new(net));

        let node = Node::start_on(self.disk.clone(), env, config).await.unwrap();
        let server = node.serve().await.unwrap();
        (node, server)
    }

    pub fn node(&self, id: NodeId) -> &Node {
        &self.members[&id].0
    }

    /// Returns a client that lists these members.
    pub fn client(&self, ids: &[NodeId]) -> Client {
        let endpoints = ids.iter().map(|id| self.configs[id].advertised().client);
        ClientBuilder::new(endpoints).env(self.env.clone()).timeout(TIMEOUT).build().unwrap()
    }

    /// A member that is never the subject.
    pub fn other(&self) -> &Node {
        self.node(3)
    }

    pub async fn await_ready(&self) {
        for (node, _) in self.members.values() {
            node.ready().timeout(SOON).await.unwrap();
        }
    }

    pub async fn lead(&self, id: NodeId) {
        eventually("the handover", SOON, async || {
            let handed = self.other().change_members(MemberChange::Lead(id), false, options()).await;
            if self.node(id).is_leader() { Ok(()) } else { Err(format!("{handed:?}")) }
        })
        .await;
    }

    /// Makes a new member the subject.
    pub async fn join(&mut self) {
        let config = Config {
            join: vec![self.configs[&1].advertised().peer],
            advertise_peer: ports::free_addr(),
            advertise_client: ports::free_addr(),
            ..self.config(4)
        };
        self.subject = 4;
        self.configs.insert(4, config);

        let member = self.launch(4).await;
        self.members.insert(4, member);
    }

    /// Restarts the subject with a write in its log that is not committed. Its link stays cut.
    pub async fn restart_under_writes(&mut self) {
        eventually("a write that is not committed", SOON, async || {
            self.heal();
            self.lead(self.subject).await;
            self.cut(self.subject);

            let brief = CallOptions { timeout: Some(TIMEOUT / 20), ..options() };
            let written = self.node(self.subject).compact(1, brief).await;
            if written.as_ref().is_err_and(Error::maybe_committed) {
                Ok(())
            } else {
                Err(format!("{written:?}"))
            }
        })
        .await;

        let (node, server) = self.members.remove(&self.subject).unwrap();
        server.shutdown().await.unwrap();
        drop(node);

        let member = self.launch(self.subject).await;
        self.members.insert(self.subject, member);
    }

    pub fn cut(&self, id: NodeId) {
        self.links.of(&self.configs[&id].advertised().peer).cancel();
    }

    pub fn cut_all(&self) {
        self.configs.keys().for_each(|id| self.cut(*id));
    }

    pub fn heal(&self) {
        self.links.0.lock().unwrap().retain(|_, link| !link.is_cancelled());
    }

    /// Begins more writes at the subject than it admits. Without a quorum, they hold their permits for `time`.
    pub async fn use_up_write_permits(&self, time: Duration) {
        for _ in 0..=self.limits.inflight_writes_max {
            let node = self.node(self.subject).clone();
            tokio::spawn(async move { node.put("crowd", "").timeout(time).await });
        }

        // The test's clock advances only once all of them wait.
        sleep(Duration::from_millis(10)).await;
    }

    pub async fn fill_disks(&self) {
        self.disk.is_full.store(true, Relaxed);
        self.await_puts(false).await;
    }

    /// Fills the index far beyond its limit, so that no row makes room by deleting its key.
    pub async fn fill_index(&self) {
        let puts = (0..100).map(|number| Op::put(format!("filler/{number:04000}"), ""));
        puts.fold(self.other().txn(), |txn, put| txn.then(put)).await.unwrap();
        self.await_puts(false).await;
    }

    /// Follows the runbook for a full disk and a full index.
    pub async fn make_room(&self) {
        self.disk.is_full.store(false, Relaxed);
        let deleted = self.other().delete(KeyRange::prefix("filler/")).await.unwrap();
        if deleted.result.deleted > 0 {
            // The leader may have compacted by itself.
            let _ = self.other().compact(deleted.header.revision, options()).await;
        }
        self.await_puts(true).await;
    }

    async fn await_puts(&self, are_accepted: bool) {
        eventually("puts to be accepted or refused", SOON, async || {
            let put = self.other().put("probe", "").await;
            if put.is_ok() == are_accepted { Ok(()) } else { Err(format!("{put:?}")) }
        })
        .await;
    }

    /// Makes the subject fail at its next look at its data directory.
    pub fn move_directory(&self) {
        fs::rename(&self.configs[&self.subject].data_dir, self.dir.path().join("moved")).unwrap();
    }

    /// Removes the subject, which learns of that once its link is healed.
    pub async fn remove(&self) {
        self.cut(self.subject);
        self.other().change_members(MemberChange::Remove(self.subject), true, options()).await.unwrap();
    }
}

/// Each member's link to its peers, by its address. A link is cut while its token is cancelled.
#[derive(Default)]
struct Links(Mutex<BTreeMap<String, CancellationToken>>);

impl Links {
    fn of(&self, addr: &str) -> CancellationToken {
        self.0.lock().unwrap().entry(addr.to_owned()).or_default().clone()
    }
}

struct MemberNet {
    own: String,
    links: Arc<Links>,
}

impl Net for MemberNet {
    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        let (own, other) = (self.links.of(&self.own), self.links.of(&addr));
        Box::pin(async move {
            if own.is_cancelled() || other.is_cancelled() {
                return Err(io::ErrorKind::NetworkUnreachable.into());
            }

            let mut socket = Tcp.dial(addr).await?;
            let (near, mut far) = duplex(1 << 20);
            tokio::spawn(async move {
                let relay = copy_bidirectional(&mut far, &mut socket);
                own.run_until_cancelled(other.run_until_cancelled(relay)).await;
            });
            Ok(BoxIo::new(near))
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Listener>> {
        Tcp.listen(addr)
    }
}

#[derive(Default)]
struct Disk {
    is_full: AtomicBool,
}

impl Stores for Disk {
    fn log(&self, config: &Config, dir: &Path, owner: Owner) -> Result<Arc<dyn RaftLog>, OpenError> {
        Disks.log(config, dir, owner)
    }

    fn generations(&self, config: &Config, dir: &Path) -> Arc<dyn Generations> {
        Disks.generations(config, dir)
    }

    fn free_space(&self, _: &Path) -> io::Result<FreeSpace> {
        let bytes = if self.is_full.load(Relaxed) { 100 << 20 } else { 1 << 40 };
        Ok(FreeSpace { bytes, inodes: u64::MAX })
    }
}
