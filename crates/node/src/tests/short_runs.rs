//! A store that is opened again and again, each time for a moment. The tests move its clocks between the runs.

use quorate_client::api::LeaseApi;
use quorate_common::env::{Clock, Moment, SystemClock};
use quorate_types::{Grant, LeaseId};

use super::*;

const HOUR: Duration = Duration::from_hours(1);

/// The machine's clocks, each ahead by some time.
#[derive(Clone, Copy, Default)]
struct Clocks {
    since_boot: Duration,
    wall: Duration,
    /// Whether the wall clock counts from 1970 at each boot.
    is_wall_unset: bool,
}

impl Clock for Clocks {
    fn now(&self) -> Moment {
        SystemClock.now() + self.since_boot
    }

    fn suspended(&self) -> Duration {
        SystemClock.suspended()
    }

    fn since_1970(&self) -> Duration {
        if self.is_wall_unset { HOUR } else { SystemClock.since_1970() + self.wall }
    }
}

struct Store {
    access: PeerAccess,
    config: Config,
    clocks: Clocks,
    _dir: TempDir,
}

impl Store {
    fn new(access: PeerAccess) -> Store {
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            listen_peer: listeners::ANY_PORT.to_owned(),
            default_timeout: SOON,
            shutdown_timeout: SOON,
            history_kept: 3 * HOUR,
            ..Config::standalone(dir.path())
        };
        Store { access, config, clocks: Clocks::default(), _dir: dir }
    }

    /// Starts the next run, after the store has been closed for `hours`.
    async fn open_after(&mut self, hours: u32) -> Node {
        self.clocks.since_boot += hours * HOUR;
        self.clocks.wall += hours * HOUR;
        let env = Env::new(Arc::new(self.clocks), Env::real().net(), Arc::new(rand::random::<u64>));

        let config = self.config.clone();
        when_ready(Node::start_with(self.access, Arc::new(Disks), env, config, Default::default())).await
    }

    /// Returns the number of leases that the next run finds.
    async fn leases_after(&mut self, hours: u32) -> usize {
        let node = self.open_after(hours).await;
        let count = node.inner.state.lease_count();
        node.shutdown().await.unwrap();
        count
    }

    /// Grants a lease of five hours in a run of its own.
    async fn grant(&mut self) -> LeaseId {
        let node = self.open_after(0).await;
        let grant = Grant { id: 0, ttl: 5 * HOUR, session: false };
        let lease = node.grant(grant, within(SOON)).await.unwrap().result.id;
        node.shutdown().await.unwrap();
        lease
    }
}

#[tokio::test]
async fn a_lease_runs_out_while_a_lone_store_is_closed() {
    let mut store = Store::new(PeerAccess::Private);
    store.grant().await;

    assert_eq!(store.leases_after(2).await, 1);
    assert_eq!(store.leases_after(2).await, 1);
    assert_eq!(store.leases_after(2).await, 0);
}

#[tokio::test]
async fn a_renewal_in_a_later_run_starts_the_countdown_again() {
    let mut store = Store::new(PeerAccess::Private);
    let lease = store.grant().await;

    let node = store.open_after(4).await;
    node.keep_alive(lease, within(SOON)).await.expect("the lease is alive");
    node.shutdown().await.unwrap();
    drop(node);

    assert_eq!(store.leases_after(4).await, 1);
    assert_eq!(store.leases_after(2).await, 0);
}

#[tokio::test]
async fn a_jump_of_the_wall_clock_ends_no_lease() {
    let mut store = Store::new(PeerAccess::Private);
    store.grant().await;

    store.clocks.wall += 1000 * HOUR;
    assert_eq!(store.leases_after(0).await, 1);
}

#[tokio::test]
async fn an_outage_does_not_count_against_the_clients_of_a_server() {
    let mut with_client_port = Store::new(PeerAccess::Private);
    with_client_port.config.listen_client = "127.0.0.1:7401".to_owned();

    for mut store in [Store::new(PeerAccess::Open), with_client_port] {
        let lease = store.grant().await;
        assert_eq!(store.leases_after(6).await, 1);

        let node = store.open_after(6).await;
        node.keep_alive(lease, within(SOON)).await.expect("the lease is alive");
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn an_outage_does_not_count_after_a_run_that_has_opened_a_client_port() {
    let mut store = Store::new(PeerAccess::Private);
    store.grant().await;

    let node = store.open_after(0).await;
    node.expect_clients();
    node.shutdown().await.unwrap();
    drop(node);

    assert_eq!(store.leases_after(6).await, 1);
}

#[tokio::test]
async fn history_ages_across_the_runs_of_a_lone_store() {
    let mut store = Store::new(PeerAccess::Private);
    let mut revisions = Vec::new();
    let mut compacted = 0;

    for _ in 0..7 {
        let node = store.open_after(1).await;
        fill(&node, 1).await;
        revisions.push(node.inner.state.view().revision);
        compacted = node.inner.state.view().compact_revision;
        node.shutdown().await.unwrap();
    }

    assert!((revisions[1]..=revisions[3]).contains(&compacted), "{compacted} of {revisions:?}");
}

#[tokio::test]
async fn history_ages_across_the_restarts_of_a_server() {
    let mut store = Store::new(PeerAccess::Open);
    let node = store.open_after(0).await;
    fill(&node, 3).await;
    node.shutdown().await.unwrap();
    drop(node);

    let node = store.open_after(0).await;
    let recorded = eventually("the time is recorded", || node.inner.state.times().last()).await;
    node.shutdown().await.unwrap();
    drop(node);

    let node = store.open_after(4).await;
    let is_compacted = || node.inner.state.view().compact_revision == recorded.revision;
    eventually("the history is compacted", || is_compacted().then_some(())).await;
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_run_with_a_clock_that_was_never_set_makes_no_history_old() {
    let mut store = Store::new(PeerAccess::Private);
    let mut compacted = Vec::new();

    for is_wall_unset in [false, true, false, false] {
        store.clocks.is_wall_unset = is_wall_unset;
        let node = store.open_after(0).await;
        fill(&node, 3).await;
        compacted.push(node.inner.state.view().compact_revision);
        node.shutdown().await.unwrap();
    }

    assert_eq!(compacted, [compacted[0]; 4]);
}
