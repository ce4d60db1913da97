//! Tests the sending side of a snapshot transfer: its deadline, and how it handles errors from the receiver.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Mutex},
};

use openraft::{
    errors::StreamingError,
    network::{RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::SnapshotResponse,
};
use quorate_common::env::Env;
use quorate_raft::{
    network::Network,
    peer_clients::PeerClients,
    snapshots::{SnapshotFile, SnapshotStore},
    types::{Peer, Snapshot, TypeConfig, Vote},
    wire::peer_server::PeerServer,
};
use quorate_types::LogId;
use tempfile::TempDir;
use tonic::{Request, Status};

use super::{
    fixture::{config, followers, promises, read_leases},
    members::Recorder,
    snapshots::Image,
};
use crate::support::{SOON, eventually, ports};

/// The term in which member 1 is the leader. Its snapshot covers the log up to entry 9.
const TERM: u64 = 3;

struct Sender {
    image: Image,
    snapshots: Arc<SnapshotStore>,
    _dir: TempDir,
}

type Sent = Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>>;

impl Sender {
    fn new() -> Sender {
        let dir = tempfile::tempdir().expect("a directory");
        let snapshots = Arc::new(SnapshotStore::open(dir.path().join("snapshots")).expect("a directory"));
        let sender = Sender { image: Image::of(&config(), TERM, 9), snapshots, _dir: dir };
        sender.publish(&sender.image.bytes);
        sender
    }

    fn publish(&self, bytes: &[u8]) {
        let path = self.snapshots.temporary_path();
        std::fs::write(&path, bytes).expect("a file");
        self.snapshots.publish(&path, LogId { term: TERM, index: 9 }).expect("it is published");
    }

    fn file(&self) -> Option<SnapshotFile> {
        self.snapshots.newest().expect("a directory")
    }

    /// Sends the newest snapshot to member 2 at `addr`.
    async fn send(&self, addr: &str) -> Sent {
        let peer_clients = PeerClients::new(1, 7, Env::real().net(), BTreeMap::new());
        let (snapshots, promises) = (self.snapshots.clone(), promises(&config()));
        let mut network = Network {
            log: super::fixture::empty_log(),
            health: super::fixture::health(&config()),
            peer_clients: Arc::new(peer_clients),
            me: 1,
            snapshots,
            promises,
            read_leases: read_leases(&config()),
            peers: followers(&config()),
            answer_timeout: SOON,
        };
        let peer = Peer { peer_addr: addr.to_owned(), ..Peer::default() };
        let mut peer = network.new_client(2, &peer).await;
        let snapshot = Snapshot { meta: self.image.meta(), snapshot: self.file().expect("a snapshot") };
        let vote = Vote::new_committed(TERM, 1);
        peer.full_snapshot(vote, snapshot, pending(), RPCOption::new(SOON)).await
    }
}

/// The `grpc-timeout` header of each received call.
type Deadlines = Arc<Mutex<Vec<Option<String>>>>;

/// Starts a member that answers every call with `answer`. Returns its address, and the deadlines of
/// the calls.
async fn serve_refusals(answer: Status) -> (String, Deadlines) {
    let (addr, deadlines) = (ports::free_addr(), Deadlines::default());
    let noted = deadlines.clone();
    let note = move |request: Request<()>| {
        let deadline = request.metadata().get("grpc-timeout").map(|value| format!("{value:?}"));
        noted.lock().expect("no panic").push(deadline);
        Err::<Request<()>, _>(answer.clone())
    };
    let service = PeerServer::with_interceptor(Recorder::default(), note);
    let server = tonic::transport::Server::builder().add_service(service);
    tokio::spawn(server.serve(addr.parse().expect("an address")));
    let listening = async || tokio::net::TcpStream::connect(&addr).await.map_err(|error| error.to_string());
    eventually("the server is listening", SOON, listening).await;
    (addr, deadlines)
}

/// Regression: transfer and installation shared a 300 s deadline, so large snapshots failed on every attempt.
#[tokio::test]
async fn a_snapshot_transfer_has_no_total_deadline() {
    let sender = Sender::new();
    let (addr, deadlines) = serve_refusals(Status::unavailable("not now")).await;
    let error = sender.send(&addr).await.expect_err("a refusal");
    assert!(
        error.to_string().contains("not now"),
        "expected the receiver's error rather than a broken stream: {error}"
    );
    assert_eq!(*deadlines.lock().expect("no panic"), [None], "expected one call, without a deadline");
}

#[tokio::test]
async fn a_snapshot_reported_as_damaged_is_set_aside_only_if_its_file_is_damaged() {
    let sender = Sender::new();
    let (addr, _) = serve_refusals(Status::data_loss("damaged snapshot")).await;
    sender.send(&addr).await.expect_err("a refusal");
    assert!(
        sender.file().is_some() && !sender.snapshots.needs_replacement(),
        "an intact file must be kept if the snapshot was damaged in transit"
    );

    let mut bytes = sender.image.bytes.clone();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    sender.publish(&bytes);
    let (other, _) = serve_refusals(Status::unavailable("not now")).await;
    sender.send(&other).await.expect_err("a refusal");
    assert!(sender.file().is_some(), "the file must be kept until a receiver reports damage");
    sender.send(&addr).await.expect_err("a refusal");
    assert!(
        sender.file().is_none() && sender.snapshots.needs_replacement(),
        "the damaged snapshot would be resent forever"
    );
    sender.publish(&sender.image.bytes);
    assert!(!sender.snapshots.needs_replacement(), "the new snapshot must replace the damaged one");
}
