//! Hazard H8 in `docs/adr/0002-openraft.md`: a snapshot that is corrupt, truncated or oversized, or has
//! incorrect metadata, is rejected with a descriptive error. It must never reach Raft, which would stop the
//! member.

use std::{sync::Arc, time::Duration};

use futures::stream;
use quorate::Config;
use quorate_raft::{
    codec::{encode_membership, snapshot_head},
    envelope::{ADVERTISED, DIALLED, Envelope, with_process},
    types::{EntryPayload, RaftLogId, SnapshotMeta, StoredMembership, Vote},
    wire::{self as pb, SnapshotReply, entry::Payload, peer_client::PeerClient, snapshot_chunk::Part},
};
use quorate_store::{
    state::{Command, Operation, StateMachine},
    storage::MemoryEngine,
};
use quorate_types::{Level, LogId, Put};
use tonic::{Code, Request, Status, transport::Channel};

use super::fixture::bootstrap;
use crate::support::members::Members;
use crate::support::{SOON, embedded, eventually};

/// Bytes of data per message.
const CHUNK: usize = 100;

/// A snapshot that contains one key, together with its metadata.
#[derive(Clone)]
pub struct Image {
    pub bytes: Vec<u8>,
    pub head: pb::SnapshotHead,
    meta: SnapshotMeta,
}

impl Image {
    /// A snapshot of a log up to entry `index`: a membership, a put, and blank entries.
    pub fn of(config: &Config, term: u64, index: u64) -> Image {
        let mut machine = StateMachine::open(Arc::new(MemoryEngine::default())).expect("an empty state");
        let EntryPayload::Membership(membership) = bootstrap(config).payload else { unreachable!() };
        let mut batch = machine.begin();
        let first = LogId { term: 0, index: 0 };
        batch.apply_membership(first, encode_membership(&membership, 3)).expect("a membership");
        let put = Put { key: "from".into(), value: "snapshot".into(), ..Put::default() };
        let command = Command::from(Operation::Put(put));
        batch.apply(LogId { term, index: 1 }, &command).expect("a put");
        for index in 2..=index {
            batch.apply_blank(LogId { term, index }).expect("a blank entry");
        }
        machine.commit(batch).expect("a commit");
        let mut bytes = Vec::new();
        machine.pin().write(&mut bytes).expect("a snapshot");
        let last_membership = StoredMembership::new(Some(RaftLogId::new_term_index(0, 0)), membership);
        let meta =
            SnapshotMeta { last_log_id: Some(RaftLogId::new_term_index(term, index)), last_membership };
        let head = snapshot_head(Vote::new_committed(term, 2), &meta, bytes.len() as u64);
        Image { bytes, head, meta }
    }

    pub fn meta(&self) -> SnapshotMeta {
        self.meta.clone()
    }

    fn stream(&self) -> Vec<Part> {
        let data = self.bytes.chunks(CHUNK).map(|chunk| Part::Data(chunk.to_vec().into()));
        std::iter::once(Part::Head(self.head.clone())).chain(data).collect()
    }
}

/// Sends peer requests as another member.
#[derive(Clone)]
pub struct PeerCaller {
    pub client: PeerClient<Channel>,
    pub envelope: Envelope,
    /// The receiver's address.
    pub dialled: String,
    /// The address of the member that is impersonated.
    pub advertised: String,
    /// The process of the member that is impersonated.
    pub process: u64,
}

impl PeerCaller {
    /// Creates a caller that uses the addresses in `config`.
    pub fn new(config: &Config, envelope: Envelope, process: u64) -> PeerCaller {
        let address_of = |id| config.members.get(&id).map(|addr| addr.peer.clone()).unwrap_or_default();
        let (dialled, advertised) = (address_of(envelope.to), address_of(envelope.from));

        let channel = Channel::from_shared(format!("http://{dialled}")).expect("an address").connect_lazy();
        PeerCaller { client: PeerClient::new(channel), envelope, dialled, advertised, process }
    }

    /// Creates a request with all the metadata by which a member identifies itself.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = with_process(self.envelope.wrap(message), self.process);
        for (key, address) in [(DIALLED, &self.dialled), (ADVERTISED, &self.advertised)] {
            request.metadata_mut().insert(key, address.parse().expect("an address"));
        }
        request
    }

    /// Requests a vote in a much later term, claiming a log so long that no voter can reject it as
    /// out of date.
    pub async fn ask_for_vote(&self, pre: bool, transfer: bool) -> Result<pb::VoteReply, Status> {
        self.ask_for_vote_in(1_000, pre, transfer).await
    }

    pub async fn ask_for_vote_in(
        &self,
        term: u64,
        pre: bool,
        transfer: bool,
    ) -> Result<pb::VoteReply, Status> {
        let vote = pb::Vote { term, node_id: self.envelope.from, committed: false };
        let last = pb::LogId { term: term - 1, index: 1_000_000 };
        let request = pb::VoteRequest { vote: Some(vote), last: Some(last), leadership_transfer: transfer };
        let request = self.request(request);
        let mut client = self.client.clone();
        let answer = if pre { client.pre_vote(request).await } else { client.vote(request).await };
        answer.map(tonic::Response::into_inner)
    }

    /// Appends `count` blank entries of `term` after the entry `prev`.
    async fn append(&self, prev: pb::LogId, term: u64, count: u64) -> Result<pb::AppendReply, Status> {
        let blank = |index| pb::Entry {
            id: Some(pb::LogId { term, index }),
            payload: Some(Payload::Blank(true)),
            ..pb::Entry::default()
        };
        let request = pb::AppendRequest {
            majority_delay_us: None,
            is_notice: false,
            compared: Vec::new(),
            vote: Some(pb::Vote { term, node_id: self.envelope.from, committed: true }),
            prev: Some(prev),
            commit: None,
            entries: (prev.index + 1..=prev.index + count).map(blank).collect(),
            acknowledged: None,
        };
        let request = self.request(stream::iter([request]));
        let mut answers = self.client.clone().append(request).await?.into_inner();
        answers.message().await?.ok_or_else(|| Status::unavailable("no answer"))
    }

    /// Sends a snapshot after applying `change` to the parts of its stream.
    pub async fn send(
        &self,
        image: &Image,
        change: impl FnOnce(&mut Vec<Part>),
    ) -> Result<SnapshotReply, Status> {
        let mut parts = image.stream();
        change(&mut parts);
        let chunks = parts.into_iter().map(|part| pb::SnapshotChunk { part: Some(part) });
        let request = self.request(stream::iter(chunks));
        self.client.clone().snapshot(request).await.map(tonic::Response::into_inner)
    }
}

fn head(parts: &mut [Part]) -> &mut pb::SnapshotHead {
    match parts.first_mut() {
        Some(Part::Head(head)) => head,
        _ => panic!("a stream begins with its head"),
    }
}

fn data(parts: &mut [Part], nth: usize) -> Vec<u8> {
    match &parts[nth] {
        Part::Data(data) => data.to_vec(),
        Part::Head(_) => panic!("only the first part is a head"),
    }
}

type Change = fn(&mut Vec<Part>);

/// Ways to corrupt a snapshot stream. Each row has a description, the change to the stream, the expected
/// status code, and a substring of the expected error message.
const BAD: [(&str, Change, Code, &str); 11] = [
    ("an empty stream", Vec::clear, Code::InvalidArgument, "head"),
    ("no head", |parts| drop(parts.remove(0)), Code::InvalidArgument, "head"),
    ("two heads", |parts| parts.insert(1, parts[0].clone()), Code::InvalidArgument, "one head"),
    ("truncated", |parts| drop(parts.pop()), Code::DataLoss, "ended after"),
    ("too long", |parts| parts.push(Part::Data(vec![0; 10].into())), Code::InvalidArgument, "exceeds"),
    (
        "a flipped bit",
        |parts| parts[1] = Part::Data(flipped(data(parts, 1)).into()),
        Code::DataLoss,
        "damaged",
    ),
    ("noise", |parts| parts[1] = Part::Data(vec![0xa5; CHUNK].into()), Code::DataLoss, "damaged"),
    ("another position", |parts| head(parts).last = at(head(parts), 1), Code::DataLoss, "does not match"),
    ("no position", |parts| head(parts).last = None, Code::InvalidArgument, "covers no log"),
    (
        "from a candidate",
        |parts| set_vote(head(parts), |vote| vote.committed = false),
        Code::InvalidArgument,
        "elected",
    ),
    (
        "from an older leader",
        |parts| set_vote(head(parts), |vote| vote.term -= 1),
        Code::InvalidArgument,
        "later term",
    ),
];

fn flipped(mut data: Vec<u8>) -> Vec<u8> {
    data[CHUNK / 2] ^= 1;
    data
}

fn at(head: &pb::SnapshotHead, further: u64) -> Option<pb::LogId> {
    head.last.map(|last| pb::LogId { index: last.index + further, ..last })
}

fn set_vote(head: &mut pb::SnapshotHead, change: fn(&mut pb::Vote)) {
    head.vote.iter_mut().for_each(change);
}

/// A running member whose two peers are stopped.
struct Isolated {
    members: Members,
    /// Sends requests to the member as one of its peers.
    peer: PeerCaller,
    last_log_index: u64,
}

async fn isolated_member() -> Isolated {
    let mut members = Members::start(embedded::no_elections).await;
    let peer = members.caller(2, 1).await;
    members.stop(2).await;
    members.stop(3).await;
    let node = members.node(1).clone();
    let last_log_index = node.status().await.last_log_index;
    Isolated { members, peer, last_log_index }
}

/// The value of the snapshot's key in the member's local state.
async fn local_value(members: &Members) -> Result<String, String> {
    let read = members.node(1).get("from").at(Level::Eventual).await;
    let answer = read.map_err(|error| error.to_string())?;
    answer.value().map(|value| String::from_utf8_lossy(value).into_owned()).ok_or("nothing".to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn h8_a_bad_snapshot_is_refused_with_a_reason_and_the_member_keeps_running() {
    let Isolated { members, peer, last_log_index: last } = isolated_member().await;
    let term = members.node(1).header("").term;
    let image = Image::of(members.config(1), term + 5, last + 10);
    for (what, change, code, word) in BAD {
        let refused = peer.send(&image, change).await.expect_err(what);
        assert_eq!(refused.code(), code, "{what}: {refused:?}");
        assert!(refused.message().contains(word), "{what}: {refused:?}");
        assert_eq!(local_value(&members).await, Err("nothing".to_owned()), "{what}: snapshot installed");
        assert!(members.node(1).header("").term < term + 5, "{what}: the snapshot reached Raft");
    }
    peer.send(&image, |_| ()).await.expect("control: the unmodified snapshot is installed");
    assert_eq!(local_value(&members).await.as_deref(), Ok("snapshot"));
    let leftovers = std::fs::read_dir(members.config(1).data_dir.join("snapshots")).expect("a directory");
    assert_eq!(leftovers.count(), 1, "refused snapshots must be deleted");
}

/// A leader that steps down closes the connection, possibly while its snapshot is being installed. The
/// receiver must keep the snapshot file until Raft has installed it.
#[tokio::test(flavor = "multi_thread")]
async fn a_sender_that_disconnects_during_installation_does_not_stop_the_member() {
    let Isolated { members, peer, last_log_index: last } = isolated_member().await;
    let term = members.node(1).header("").term + 5;
    for patience in 0..25 {
        let image = Image::of(members.config(1), term, last + 10 + patience);
        let sending = peer.send(&image, |_| ());
        let _ = tokio::time::timeout(Duration::from_millis(patience), sending).await;
    }
    let image = Image::of(members.config(1), term, last + 100);
    peer.send(&image, |_| ()).await.expect("the member is running, and installs the last snapshot");
    eventually("the snapshot's state is served", SOON, async || local_value(&members).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_shorter_than_the_log_only_commits_the_entries_it_covers() {
    let Isolated { members, peer, last_log_index: last } = isolated_member().await;
    let term = members.node(1).header("").term;
    let later = term + 5;
    let uncommitted = peer.append(pb::LogId { term, index: last }, later, 20).await;
    uncommitted.expect("entries that are not known to be committed");
    let image = Image::of(members.config(1), later, last + 10);
    peer.send(&image, |_| ()).await.expect("the snapshot is accepted");
    let status = members.node(1).status().await;
    assert_eq!(status.last_log_index, last + 20, "the log length changed");
    assert!(status.commit_index >= last + 10, "the commit index is only {}", status.commit_index);
    let next = peer.append(pb::LogId { term: later, index: last + 20 }, later, 1).await;
    next.expect("the member is running, and accepts more entries");
}
