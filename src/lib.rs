//! Quorate is a Raft-replicated key-value store that runs inside your program or as a separate
//! cluster. Every read specifies a consistency level, and every response reports the level that was
//! served, along with evidence that the level was met.
//!
//! ```no_run
//! # async fn example() -> Result<(), quorate::Error> {
//! let node = quorate::Node::start(quorate::Config::standalone("data")).await?;
//! node.put("greeting", "hello").await?;
//! let answer = node.get("greeting").at(quorate::Level::Lease).await?;
//! println!("{:?}: {}", answer.text()?, answer.evidence);
//! # Ok(()) }
//! ```
//!
//! A program that talks to a cluster over the network uses a [`Client`], which has the same
//! methods:
//!
//! ```no_run
//! # async fn example() -> Result<(), quorate::Error> {
//! let client = quorate::Client::connect(["10.0.0.1:7401", "10.0.0.2:7401", "10.0.0.3:7401"])?;
//! let lock = client.lock("locks/backup").await?;
//! client.put("backup/status", "running").guarded(&lock).await?;
//! # Ok(()) }
//! ```
//!
//! # Where to start
//!
//! [The guide](manual::library) walks through this API. Two more pages give the guarantees of
//! [the consistency levels](manual::consistency), and of [locks and elections](manual::locks).
//!
//! | to do this | use |
//! |---|---|
//! | run a member inside a program | [`Node::start`] with [`Config::replica`] |
//! | run a member that also serves clients over the network | [`Node::serve`], or [`serve`] |
//! | wait for the cluster | [`Node::ready`] |
//! | read | [`Node::get`], [`Node::range`], with a [`Level`] |
//! | write | [`Node::put`], [`Node::delete`], [`Node::txn`], [`Node::update`] |
//! | store your own types | `Node::typed`, with the feature `serde` |
//! | stream changes, or keep a local copy | [`Node::watch`], [`Node::mirror`] |
//! | write code for both a member and a client | [`Store`], or [`AnyStore`] to choose at run time |
//! | back up | [`Node::backup`], and `quorate restore` |
//! | coordinate processes | [`Node::lock`], [`Node::elect`] |
//! | export metrics and health checks | [`Node::metrics`], [`Node::readyz`], [`Node::livez`] |
//! | test against a real cluster | [`testing::Cluster`] |
//!
//! Requests are async and need a tokio runtime. They fail with an [`Error`], which says whether the
//! request can be retried and whether a failed write may have been applied.
//!
//! This crate also builds the `quorate` binary. To omit the binary and its dependencies, set
//! `default-features = false`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

// The hidden modules are internal, and visible only for the integration tests (CONTRIBUTING.md, "Compatibility").
#[cfg(feature = "cli")]
#[allow(clippy::print_stdout, clippy::print_stderr)]
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod node;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod telemetry;
pub mod testing;

#[doc(no_inline)]
pub use bytes::Bytes;
#[doc(no_inline)]
pub use prometheus_client;
#[cfg(feature = "serde")]
#[doc(inline)]
pub use quorate_client::typed;
#[doc(inline)]
pub use quorate_client::{
    AnyStore, BackupAnswer, BackupStream, Client, ClientBuilder, Credentials, GetAnswer, Mirror, ScanAnswer,
    ScanStream, Snapshot, Store, TlsFiles, TlsPem,
    api::{AuthApi, KvApi, LeaseApi, WatchApi, WatchStream},
    pb::{
        self,
        v1::{
            ChangeMembersResponse as ChangedMembers, Member,
            status_response::{Lag, Stage},
        },
    },
    recipes::{self, Leadership, LockGuard, Loss, Registration, Tenure},
    requests,
};
#[doc(inline)]
pub use quorate_config::{Config, MemberAddr, discover};
#[doc(inline)]
pub use quorate_store::log::Kind as LogStoreKind;
#[doc(inline)]
pub use quorate_types::{
    Access, Acquire, Alarm, AuthChange, AuthStatus, CallOptions, ClusterId, Compare, CompareTarget,
    Consistency, Delete, DeleteResult, ElectionLeader, Error, Evidence, Grant, Granted, Guard, Header, Held,
    IntoBytes, KeptAlive, KeyRange, KeyValue, LeaderHint, LeaseId, LeaseInfo, LeaseList, LeaseOwner,
    LeaseSummary, Level, Limit, Limits, LockEntry, LockMode, LockProgress, LockState, Mechanism,
    MemberChange, MemberRole, NewMember, NodeId, Op, OpResult, Operator, Permission, Put, Range, RangeAnswer,
    RangeResult, Refusal, Revision, Revoked, Role, Route, Scan, Secret, SessionSeq, SortBy, Txn, TxnResult,
    User, Waited, Watch, WatchEvent, WatchUpdate, WorkError, WriteAnswer, WriteEvidence, bytes,
};

#[doc(inline)]
pub use self::{
    node::{
        Conflict, ConflictCause, Metrics, Node, ScheduledBackups, ScopedNode, Sickness, SicknessCause,
        StartCause, StartError, StateHash, Status, TimeoutAdvice, Verdict,
    },
    server::{Server, ServerError, run as serve},
};

/// The commit of this build. Only this crate knows it, so that a new commit recompiles no other.
const COMMIT: &str = env!("BUILD_COMMIT");

/// Three pages of the manual. Paths such as `docs/replicas.md` name files in Quorate's repository.
#[cfg(all(doc, not(doctest)))]
pub mod manual {
    #[doc = include_str!(concat!(env!("OUT_DIR"), "/library.md"))]
    pub mod library {}

    #[doc = include_str!(concat!(env!("OUT_DIR"), "/consistency.md"))]
    pub mod consistency {}

    #[doc = include_str!(concat!(env!("OUT_DIR"), "/locks.md"))]
    pub mod locks {}
}

/// Compiles the examples in the manual.
#[cfg(doctest)]
#[doc = include_str!("../docs/library.md")]
struct Manual;
