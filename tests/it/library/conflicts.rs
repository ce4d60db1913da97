//! Embedded replicas whose names are shared, late or slow.

use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::{BoxFuture, try_join_all};
use quorate::{Config, ConflictCause, Error, Loss, Node, node::Disks};
use quorate_common::env::{BoxIo, Env, Listener, Net, Tcp};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::support::{SOON, eventually, idle_time, ports};

const SERVICE: &str = "app.test:7501";

/// A network in which [`SERVICE`] stands for the addresses that the test has published.
#[derive(Default)]
struct Names {
    published: Mutex<Vec<String>>,
    /// How long a lookup takes, and again how long connecting does.
    delay: Duration,
}

impl Net for Names {
    fn resolve(&self, addr: String) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let found = if addr == SERVICE { self.published.lock().unwrap().clone() } else { vec![addr] };
        let delay = self.delay;
        Box::pin(async move {
            sleep(delay).await;
            if found.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(found) }
        })
    }

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        let delay = self.delay;
        Box::pin(async move {
            sleep(delay).await;
            Tcp.dial(addr).await
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Listener>> {
        Tcp.listen(addr)
    }
}

async fn start(config: Config, env: &Env) -> Result<Node, Error> {
    // The election timeout keeps its default, because the time that a slow peer may take follows from it.
    let config = Config { default_timeout: SOON, shutdown_timeout: SOON, ..config };
    Node::start_on(Arc::new(Disks), env.clone(), config).await
}

fn behind_the_service(dir: &TempDir) -> Config {
    Config { listen_peer: ports::free_addr(), ..Config::replica(dir.path(), SERVICE, [SERVICE]) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_has_one_holder_at_most_once_a_shared_name_resolves() {
    let (names, dirs) = (Arc::new(Names::default()), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    let env = Env::real().with_net(names.clone());
    let nodes = try_join_all(dirs.iter().map(|dir| start(behind_the_service(dir), &env))).await.unwrap();
    let mut guards = Vec::new();
    for node in &nodes {
        node.ready().await.unwrap();
        guards.push(node.lock("job").ttl(SOON * 10).await.unwrap());
    }

    *names.published.lock().unwrap() = nodes.iter().map(|node| node.config().listen_peer.clone()).collect();
    let losses =
        futures::future::select_all(guards.iter().map(|guard| Box::pin(guard.lost().cancelled_owned())));
    let (_, loser, _) = timeout(SOON, losses).await.expect("one guard ends long before its time to live");
    let (node, loss) = (&nodes[loser], guards[loser].loss());
    assert!(matches!(loss, Some(Loss::NotRenewed(Some(Error::NotReady(_))))), "{loss:?}");
    let conflict = node.conflict().expect("a conflict");
    assert_eq!((conflict.cause(), conflict.is_serving()), (ConflictCause::OtherCluster, false));
    assert!(conflict.to_string().contains("give each its own name"), "{conflict}");
    assert!(!*node.readiness().borrow());
    assert!(matches!(node.get("k").at(quorate::Level::Eventual).await, Err(Error::NotReady(_))));
    drop(guards);

    nodes[1 - loser].shutdown().await.unwrap();
    *names.published.lock().unwrap() = vec![node.config().listen_peer.clone()];
    let serves = async || (*node.readiness().borrow()).then_some(()).ok_or(format!("{:?}", node.conflict()));
    eventually("the remaining replica serves again", SOON, serves).await;
    assert_eq!(node.conflict(), None);
    node.lock("another job").await.unwrap().release().await.unwrap();
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn replicas_meet_although_a_new_connection_takes_longer_than_a_second() {
    let names = Arc::new(Names { delay: Duration::from_millis(550), ..Names::default() });
    let env = idle_time::start().with_net(names);
    let (dirs, peers) =
        ([(); 2].map(|()| tempfile::tempdir().unwrap()), [(); 2].map(|()| ports::free_addr()));
    let starting =
        dirs.iter().zip(&peers).map(|(dir, own)| start(Config::replica(dir.path(), own, &peers), &env));
    let nodes = timeout(SOON * 2, try_join_all(starting)).await.expect("a cluster").unwrap();
    nodes[1].ready().await.unwrap();
    try_join_all(nodes.iter().map(Node::shutdown)).await.unwrap();
}
