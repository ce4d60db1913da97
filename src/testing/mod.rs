//! A real cluster inside the process of a test: [`Cluster`].
//!
//! ```
//! # #[tokio::main] async fn main() -> Result<(), quorate::Error> {
//! let mut cluster = quorate::testing::Cluster::start(3).await?;
//! let client = cluster.client();
//! client.put("greeting", "hello").await?;
//!
//! let leader = cluster.leader().await?.id();
//! cluster.stop(leader).await?;
//! assert_eq!(client.get("greeting").await?.value(), Some(&"hello".into()));
//! # Ok(()) }
//! ```

mod background;
mod busy;
mod member;
mod network;
mod port;

use std::{collections::BTreeMap, fmt, io, sync::Arc, thread, time::Duration};

use futures::{
    FutureExt,
    future::{BoxFuture, try_join_all},
};
use parking_lot::Mutex;
use quorate_client::{Client, ClientBuilder, Credentials, api::AuthApi};
use quorate_config::Config;
use quorate_types::{AuthChange, CallOptions, Error, ErrorClass, MemberRole, NodeId, ROOT, Route};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use self::{
    background::Background,
    member::{Member, MemberSetup},
    network::Links,
};
use crate::node::Node;

/// The largest cluster. Each member takes several threads and tens of megabytes.
const MEMBERS_MAX: usize = 15;

/// How long to wait for a start or an election. It is generous, because test machines are often overloaded.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How long a member may take to prove that it leads, before the others are asked again.
const PROOF_TIME: Duration = Duration::from_secs(2);

/// The pause between two searches for the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A cluster for tests, with the member ids 1, 2, and so on. Its members are the same as in production: they use
/// TCP, on free ports of 127.0.0.1, and store their data in a temporary directory.
///
/// The members run on threads of their own, so a test that blocks its runtime does not disturb them. Dropping the
/// cluster stops them, frees the ports, and removes the directory.
///
/// If the machine is busy when the cluster starts, [`Config::election_timeout_max`] is one second, so that the leader keeps
/// its quorum. A failover then takes one to two seconds. A value that you set in [`start_with`](Self::start_with) always applies.
///
/// Methods that take an id panic if the cluster has no such member.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), quorate::Error> {
/// use quorate::{Level, testing::Cluster};
///
/// let cluster = Cluster::start(3).await?;
/// let former = cluster.leader().await?;
/// cluster.isolate(former.id());
///
/// cluster.leader().await?.put("greeting", "hello").await?;
/// assert_eq!(former.get("greeting").at(Level::Eventual).await?.value(), None);
///
/// cluster.heal(former.id());
/// former.ready().await?;
/// assert!(former.get("greeting").await?.value().is_some());
/// # Ok(()) }
/// ```
#[must_use = "a cluster stops when it is dropped"]
pub struct Cluster {
    // The fields are dropped in this order: the tasks end before their files are closed and removed.
    background: Background,
    members: BTreeMap<NodeId, Member>,
    links: Arc<Mutex<Links>>,
    _dir: TempDir,
}

impl Cluster {
    /// Starts a cluster of `size` members, and waits until all of them are ready.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless `size` is 1 to 15. [`Error::Start`] if a member refuses its settings. [`Error::Stopped`] if the
    /// machine fails, as when it has no port or disk space left. [`Error::Deadline`] after a minute.
    pub async fn start(size: usize) -> Result<Cluster, Error> {
        Cluster::start_with(size, |_| ()).await
    }

    /// Like [`start`](Self::start), but `configure` can change the configuration of each member. It must leave the
    /// id, the addresses and the data directory as they are.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), quorate::Error> {
    /// let cluster = quorate::testing::Cluster::start_with(1, |config| config.limits.value_bytes_max = 4).await?;
    /// assert!(cluster.client().put("greeting", "hello").await.is_err());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`start`](Self::start).
    pub async fn start_with(size: usize, mut configure: impl FnMut(&mut Config)) -> Result<Cluster, Error> {
        let launching = Cluster::launch(size, &mut configure)?;
        launching.await.map_err(blame_paused_clock)
    }

    /// Configures the members, and returns the future that starts them. That future is `Send` even if `configure` is not.
    fn launch(
        size: usize,
        configure: &mut dyn FnMut(&mut Config),
    ) -> Result<BoxFuture<'static, Result<Cluster, Error>>, Error> {
        if !(1..=MEMBERS_MAX).contains(&size) {
            return Err(Error::Invalid(format!("a test cluster has 1 to {MEMBERS_MAX} members, not {size}")));
        }

        let dir =
            tempfile::Builder::new().prefix("quorate-").tempdir().map_err(failed("create a directory"))?;
        let background = Background::start().map_err(failed("start a runtime"))?;
        let links = Arc::default();
        let setups = MemberSetup::arrange(size, dir.path(), &links, configure)?;

        let cluster = Cluster { background, members: BTreeMap::new(), links, _dir: dir };
        Ok(cluster.start_members(setups).boxed())
    }

    async fn start_members(mut self, setups: Vec<MemberSetup>) -> Result<Cluster, Error> {
        // The members of a new cluster wait for each other, so they must start concurrently.
        let starting = try_join_all(setups.into_iter().map(|setup| Member::start(Arc::new(setup), 1)));
        for member in self.background.run(with_timeout("the members to start", starting)).await? {
            member.node.ready().timeout(TIMEOUT).await?;
            self.members.insert(member.node.id(), member);
        }
        Ok(self)
    }

    /// Returns a new client for the whole cluster.
    pub fn client(&self) -> Client {
        Client::connect(self.endpoints()).expect("the members have valid client addresses")
    }

    /// Enables authentication, with a user `root` who has this password. Add other users through
    /// [`AuthApi`] on any [`node`](Self::node), which needs no credentials.
    ///
    /// ```no_run
    /// # async fn example(cluster: quorate::testing::Cluster) -> Result<(), quorate::Error> {
    /// use quorate::Refusal;
    ///
    /// cluster.enable_auth("sesame").await?;
    /// cluster.client_as("root", "sesame")?.put("greeting", "hello").await?;
    /// let refused = cluster.client().get("greeting").await.err().and_then(|error| error.refusal());
    /// assert_eq!(refused, Some(Refusal::NoCredentials));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if there is no leader, or a user `root` exists.
    pub async fn enable_auth(&self, root_password: &str) -> Result<(), Error> {
        let leader = self.leader().await?;
        for change in [
            AuthChange::AddUser { user: ROOT.into(), password: Some(root_password.into()) },
            AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() },
            AuthChange::Enable,
        ] {
            leader
                .change_auth(change, CallOptions { timeout: Some(TIMEOUT), ..CallOptions::default() })
                .await?;
        }
        Ok(())
    }

    /// Returns a new client that logs in as `user`.
    ///
    /// # Errors
    /// Fails if the name is empty. A wrong password fails the client's calls.
    pub fn client_as(&self, user: &str, password: &str) -> Result<Client, Error> {
        ClientBuilder::new(self.endpoints()).credentials(Credentials::password(user, password)).build()
    }

    /// The client addresses of all members, in the order of their ids. They stay the same after a restart. Other
    /// processes and etcd clients can use them too.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.values().map(|member| member.node.config().advertised().client).collect()
    }

    /// Returns a member. If it is stopped, its requests fail with [`Error::ShuttingDown`].
    pub fn node(&self, id: NodeId) -> Node {
        self.member(id).node.clone()
    }

    /// Returns the members that are not stopped, in the order of their ids.
    pub fn nodes(&self) -> Vec<Node> {
        self.members.values().filter(|member| member.is_running()).map(|member| member.node.clone()).collect()
    }

    /// Waits until a quorum confirms a leader, and returns it. An isolated member that still believes that it
    /// leads does not count.
    ///
    /// # Errors
    /// [`Error::Deadline`] after a minute, for example because too many members are stopped.
    pub async fn leader(&self) -> Result<Node, Error> {
        self.find_leader().await
    }

    fn find_leader(&self) -> BoxFuture<'_, Result<Node, Error>> {
        let search = async {
            loop {
                for node in self.nodes() {
                    if leads(&node).await {
                        return Ok(node);
                    }
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        with_timeout("a leader", search).boxed()
    }

    /// Shuts a member down, unless it is stopped already. A leader hands its leadership over first. To make it
    /// look like a crash to the others, [`isolate`](Self::isolate) the member before.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the shutdown was not clean.
    pub async fn stop(&mut self, id: NodeId) -> Result<(), Error> {
        self.stop_member(id).await
    }

    fn stop_member(&mut self, id: NodeId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let Some(server) = self.member_mut(id).server.take() else { return Ok(()) };
            self.background.run(server.shutdown()).await.map_err(|error| Error::Stopped(error.to_string()))
        })
    }

    /// Starts a member again, with its data and its addresses. A member that is running is stopped first.
    ///
    /// Returns the new node; earlier handles stay stopped. This does not wait for [`Node::ready`], because the
    /// cluster may have no quorum yet.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), quorate::Error> {
    /// let mut cluster = quorate::testing::Cluster::start(1).await?;
    /// cluster.node(1).put("greeting", "hello").await?;
    /// let node = cluster.restart(1).await?;
    /// node.ready().await?;
    /// assert!(node.get("greeting").await?.value().is_some());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the member does not stop or start.
    pub async fn restart(&mut self, id: NodeId) -> Result<Node, Error> {
        self.stop(id).await?;
        self.start_again(id).await
    }

    fn start_again(&mut self, id: NodeId) -> BoxFuture<'_, Result<Node, Error>> {
        Box::pin(async move {
            let starting = with_timeout("the member to start", self.member_mut(id).start_again());
            *self.member_mut(id) = self.background.run(starting).await?;
            Ok(self.node(id))
        })
    }

    /// Cuts a member off from the other members until [`heal`](Self::heal), even across a restart. Clients still
    /// reach it.
    pub fn isolate(&self, id: NodeId) {
        self.isolate_together(&[id]);
    }

    /// Splits the cluster: these members reach each other, but no other member, until you [`heal`](Self::heal) each of
    /// them. A member that was isolated before leaves its earlier group.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), quorate::Error> {
    /// let cluster = quorate::testing::Cluster::start(5).await?;
    /// cluster.isolate_together(&[1, 2]);
    /// assert!(cluster.leader().await?.id() > 2);
    ///
    /// cluster.heal(1);
    /// cluster.heal(2);
    /// # Ok(()) }
    /// ```
    pub fn isolate_together(&self, ids: &[NodeId]) {
        let group = ids.iter().map(|id| self.member(*id).node.id()).collect();
        self.links.lock().isolate(&group);
    }

    /// Lets an isolated member reach the members that are not isolated again.
    pub fn heal(&self, id: NodeId) {
        let id = self.member(id).node.id();
        self.links.lock().heal(id);
    }

    fn member(&self, id: NodeId) -> &Member {
        self.members.get(&id).unwrap_or_else(|| no_member(id))
    }

    fn member_mut(&mut self, id: NodeId) -> &mut Member {
        self.members.get_mut(&id).unwrap_or_else(|| no_member(id))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A handle that the test has kept would otherwise go on serving local reads, and retrying campaigns.
        self.members.values().for_each(|member| member.node.inner.abandon());
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("endpoints", &self.endpoints()).finish_non_exhaustive()
    }
}

/// Whether a member is the leader, and a quorum confirms that.
async fn leads(node: &Node) -> bool {
    let status = node.status().await;
    let node = node.inner.clone();
    let proof = node.get("/").route(Route::Leader).timeout(PROOF_TIME);
    status.role == MemberRole::Leader && status.ready && proof.await.is_ok()
}

async fn with_timeout<T>(what: &str, future: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(TIMEOUT, future).await.map_err(|_| Error::deadline(what))?
}

/// Names the cause if the caller's clock is paused. Its timeouts then pass at once, while the members need real time.
fn blame_paused_clock(error: Error) -> Error {
    let before = Instant::now();
    thread::sleep(Duration::from_millis(1));
    if Instant::now() > before || error.is_invalid() || matches!(error, Error::Stopped(_)) {
        return error;
    }
    Error::Invalid(
        "the test cluster runs in real time, but tokio's clock is paused: remove `start_paused` from the test".into(),
    )
}

/// Describes a failure of the operating system.
fn failed(to: &str) -> impl Fn(io::Error) -> Error {
    move |error| Error::Stopped(format!("the test cluster cannot {to}: {error}"))
}

fn no_member(id: NodeId) -> ! {
    panic!("the test cluster has no member {id}: the ids are 1 to the size of the cluster")
}
