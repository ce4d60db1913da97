//! Consistency levels, and the evidence that answers carry.

use std::{fmt, str::FromStr, time::Duration};

use super::{Error, RangeResult, Revision, input::level};

/// The id of a member: positive, and never reused. The operator chooses the ids of the initial members; the
/// cluster assigns the rest.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{NodeId, Route};
///
/// let replica: NodeId = 4;
/// assert_eq!("4".parse(), Ok(Route::Member(replica)));
/// assert!("0".parse::<Route>().is_err());
/// ```
pub type NodeId = u64;

/// The id of a cluster: positive, and chosen at random when the cluster is created.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{ClusterId, Header};
///
/// fn is_from(header: &Header, cluster: ClusterId) -> bool {
///     header.cluster_id == cluster
/// }
/// ```
pub type ClusterId = u64;

/// The consistency level of a read: which writes it is guaranteed to see.
///
/// No level is ever silently weakened. If a member cannot provide the guarantee, the read fails with an
/// error.
///
/// ```
/// # use quorate_types as quorate;
/// use std::time::Duration;
///
/// use quorate::Level;
///
/// // Fresh enough for a dashboard, and served by any member without asking the leader.
/// let dashboard = Level::Bounded { max_age: Duration::from_secs(1) };
/// assert_eq!(dashboard.name(), "bounded");
/// assert_eq!(Level::default(), Level::Linearizable);
/// assert_eq!("lease-or-index".parse(), Ok(Level::LeaseOrIndex));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// Sees every write that was acknowledged before the read began (Herlihy and Wing, 1990).
    ///
    /// The leader confirms its leadership with a quorum (ReadIndex). No clock is trusted. This is
    /// the default. Without a quorum, the read fails with [`NoLeader`](crate::Error::NoLeader),
    /// [`NoQuorum`](crate::Error::NoQuorum) or [`Deadline`](crate::Error::Deadline).
    #[default]
    Linearizable,
    /// Gives the same guarantee as [`Linearizable`](Level::Linearizable) by committing a marker to
    /// the log. It costs as much as a write.
    Log,
    /// Linearizable as long as clock rates differ by less than the configured bound.
    ///
    /// While it holds a lease, the leader answers without a round trip to a quorum, and so does a member with
    /// local reads. Without a valid lease, the read fails with [`LeaseExpired`](crate::Error::LeaseExpired).
    Lease,
    /// Reads at [`Lease`](Level::Lease), and falls back to [`Linearizable`](Level::Linearizable) if the lease
    /// has expired. The evidence reports which level was used.
    LeaseOrIndex,
    /// Returns the committed state of a member that believes it is the leader.
    ///
    /// A leader that was partitioned from the others returns stale data until it steps down. On any
    /// other member, the read fails with [`NotLeader`](crate::Error::NotLeader).
    LeaderLocal,
    /// Sees every write that was acknowledged at least `max_age` before the read began.
    ///
    /// The proof relies on one monotonic clock, not on synchronized clocks. If the member cannot
    /// prove that its data is recent enough, the read fails with
    /// [`TooStale`](crate::Error::TooStale).
    Bounded {
        /// The maximum age of the answer.
        max_age: Duration,
    },
    /// Waits until the member has reached `min_revision`.
    ///
    /// A caller that passes the highest revision it has seen reads its own writes and never goes
    /// back in time. If the member does not reach the revision before the deadline, the read fails
    /// with [`WaitTimeout`](crate::Error::WaitTimeout).
    Session {
        /// The highest revision that the caller has seen.
        min_revision: Revision,
    },
    /// Returns a committed state that may be arbitrarily stale. Reads from one member never go back in time.
    ///
    /// This level works without a quorum. While a restarted member is recovering its state, the
    /// read fails with [`NotReady`](crate::Error::NotReady).
    Eventual,
}

impl Level {
    /// All levels. `max_age` and `min_revision` are 0.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::Level;
    ///
    /// let clock_free: Vec<_> = Level::ALL.into_iter().filter(|level| level.is_linearizable()).collect();
    /// assert_eq!(clock_free, [Level::Linearizable, Level::Log]);
    /// ```
    pub const ALL: [Level; 8] = [
        Level::Linearizable,
        Level::Log,
        Level::Lease,
        Level::LeaseOrIndex,
        Level::LeaderLocal,
        Level::Bounded { max_age: Duration::ZERO },
        Level::Session { min_revision: 0 },
        Level::Eventual,
    ];

    /// Whether reads at this level are linearizable without trusting a clock.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::Level;
    ///
    /// assert!(Level::Log.is_linearizable());
    /// // A lease read relies on clock rates.
    /// assert!(!Level::Lease.is_linearizable());
    /// ```
    pub fn is_linearizable(self) -> bool {
        matches!(self, Level::Linearizable | Level::Log)
    }

    /// The name of the level on the command line, such as `lease-or-index`.
    pub fn name(self) -> &'static str {
        match self {
            Level::Linearizable => "linearizable",
            Level::Log => "log",
            Level::Lease => "lease",
            Level::LeaseOrIndex => "lease-or-index",
            Level::LeaderLocal => "leader-local",
            Level::Bounded { .. } => "bounded",
            Level::Session { .. } => "session",
            Level::Eventual => "eventual",
        }
    }

    /// Sets the argument that this level needs. Returns `None` if it is missing, or if another one is given.
    #[doc(hidden)]
    pub fn with_argument(self, max_age: Option<Duration>, min_revision: Option<Revision>) -> Option<Level> {
        match (self, max_age, min_revision) {
            (Level::Bounded { .. }, max_age, None) => Some(Level::Bounded { max_age: max_age? }),
            (Level::Session { .. }, None, min_revision) => {
                Some(Level::Session { min_revision: min_revision? })
            }
            (level, None, None) => Some(level),
            _ => None,
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Parses the name of a level, or `leader-lease` for [`Level::Lease`]. `max_age` and `min_revision` are 0.
impl FromStr for Level {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        level::parse(name, level::in_words).map_err(Error::Invalid)
    }
}

/// The members that may serve a read.
///
/// Parses from `any`, `nearest`, `leader`, `follower` or the id of a member.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::Route;
///
/// assert_eq!(Route::default(), Route::Any);
/// assert_eq!("follower".parse(), Ok(Route::Follower));
/// assert_eq!("3".parse(), Ok(Route::Member(3)));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Route {
    /// Any member.
    #[default]
    Any,
    /// Any member, but the client prefers the one with the shortest round trip.
    Nearest,
    /// Only the leader.
    Leader,
    /// Any member except the leader.
    Follower,
    /// Only the member with this id.
    Member(NodeId),
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Route::Any => f.write_str("any"),
            Route::Nearest => f.write_str("nearest"),
            Route::Leader => f.write_str("leader"),
            Route::Follower => f.write_str("follower"),
            Route::Member(id) => write!(f, "{id}"),
        }
    }
}

impl FromStr for Route {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text {
            "any" => Ok(Route::Any),
            "nearest" => Ok(Route::Nearest),
            "leader" => Ok(Route::Leader),
            "follower" => Ok(Route::Follower),
            id => match id.parse() {
                Ok(0) | Err(_) => Err(Error::Invalid(format!(
                    "{id:?} is not a route: use any, nearest, leader, follower or a member's id"
                ))),
                Ok(id) => Ok(Route::Member(id)),
            },
        }
    }
}

/// The consistency level and the route of a read. The default is a linearizable read from any
/// member.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Consistency, Level, Route};
///
/// // A large export need not put load on the leader.
/// let export = Consistency { level: Level::Eventual, route: Route::Follower };
/// assert_eq!(Consistency::from(Level::Lease).route, Route::Any);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consistency {
    /// Which writes the read is guaranteed to see.
    pub level: Level,
    /// Which members may serve the read.
    pub route: Route,
}

impl From<Level> for Consistency {
    fn from(level: Level) -> Self {
        Consistency { level, route: Route::Any }
    }
}

/// The mechanism that established the consistency of a read.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Evidence, Mechanism};
///
/// fn relied_on_a_clock(evidence: &Evidence) -> bool {
///     matches!(evidence.mechanism, Mechanism::LeaderLease | Mechanism::StalenessBound)
/// }
/// assert_eq!(Mechanism::ReadIndex.name(), "read_index");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// A quorum confirmed the leader after the read had arrived (Ongaro's thesis, section 6.4).
    ReadIndex,
    /// A marker was committed to the log.
    LogEntry,
    /// The leader held a lease by its own clock (Ongaro's thesis, section 6.4.1).
    LeaderLease,
    /// Nothing was confirmed: the member returned its locally applied state.
    Local,
    /// The member proved a bound on the staleness of its data, measured on its own clock.
    StalenessBound,
}

impl Mechanism {
    /// The name of the mechanism in JSON output.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::ReadIndex => "read_index",
            Mechanism::LogEntry => "log",
            Mechanism::LeaderLease => "lease",
            Mechanism::Local => "local",
            Mechanism::StalenessBound => "staleness_bound",
        }
    }
}

/// The Raft role of a member.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Evidence, MemberRole};
///
/// fn served_by_leader(evidence: &Evidence) -> bool {
///     evidence.role == MemberRole::Leader
/// }
/// assert_eq!(MemberRole::Learner.name(), "learner");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberRole {
    /// Orders writes. A partitioned leader may not know yet that it was replaced.
    Leader,
    /// Replicates the leader's log and has a vote.
    Follower,
    /// Is campaigning in an election.
    Candidate,
    /// Replicates the leader's log without a vote.
    Learner,
    /// Has failed and serves no requests.
    Stopped,
}

impl MemberRole {
    /// The name of the role in JSON output.
    pub fn name(self) -> &'static str {
        match self {
            MemberRole::Leader => "leader",
            MemberRole::Follower => "follower",
            MemberRole::Candidate => "candidate",
            MemberRole::Learner => "learner",
            MemberRole::Stopped => "stopped",
        }
    }
}

/// The header of every answer: which member answered, and from which state.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Header, Level};
///
/// // A read at this level sees the write, whichever member serves it.
/// fn read_your_write(write: &Header) -> Level {
///     Level::Session { min_revision: write.revision }
/// }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The cluster that answered.
    pub cluster_id: ClusterId,
    /// The member that answered.
    pub member_id: NodeId,
    /// The Raft term of that member.
    pub term: u64,
    /// The revision of the returned data. For a write, this is the revision after the write.
    pub revision: Revision,
    /// The index of the last log entry that `revision` includes.
    pub applied_index: u64,
    /// The id under which every member involved has logged the request.
    pub request_id: String,
}

/// The proof of a read's consistency: which guarantee it got, and how that was established.
///
/// ```
/// # use quorate_types as quorate;
/// # use std::time::Duration;
/// use quorate::Evidence;
///
/// fn is_fresh(evidence: &Evidence, max_age: Duration) -> bool {
///     evidence.staleness_bound.is_some_and(|bound| bound <= max_age)
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// The level that the caller asked for.
    pub level_asked: Level,
    /// The level at which the read was served. It differs from `level_asked` only for
    /// [`Level::LeaseOrIndex`].
    pub level_served: Level,
    /// The mechanism that established the level.
    pub mechanism: Mechanism,
    /// The member that served the read.
    pub served_by: NodeId,
    /// The role of that member.
    pub role: MemberRole,
    /// The leader, if that member knew of one.
    pub leader_id: Option<NodeId>,
    /// The log index that the member had to apply before it could answer. `None` for levels that do not use a
    /// read index.
    pub read_index: Option<u64>,
    /// The maximum staleness: the answer includes every write acknowledged at least this long before the
    /// answer was produced. `None` if the member could not prove a bound, or if the read specified a
    /// revision.
    pub staleness_bound: Option<Duration>,
    /// The time since the member last heard from the leader. On the leader, this is the time since a quorum
    /// last responded.
    pub leader_contact_age: Option<Duration>,
    /// How long the read waited, by cause.
    pub waited: Waited,
}

impl Evidence {
    /// Whether the member answered from a lease that it holds itself, without waiting for anything. The leader
    /// does, and so does a member with local reads. Any other `lease` read reports a wait of at least a microsecond.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// fn share_of_local_reads(reads: &[quorate::Evidence]) -> f64 {
    ///     reads.iter().filter(|read| read.is_from_own_lease()).count() as f64 / reads.len() as f64
    /// }
    /// ```
    pub fn is_from_own_lease(&self) -> bool {
        self.mechanism == Mechanism::LeaderLease && self.waited.quorum.is_zero()
    }
}

/// Formats one line for a log, such as `lease read by member 2 (follower), proved by lease, at most 1.5ms stale`.
impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} read by member {} ({})", self.level_served, self.served_by, self.role.name())?;
        if self.mechanism != Mechanism::Local {
            write!(f, ", proved by {}", self.mechanism.name())?;
        }
        if let Some(bound) = self.staleness_bound {
            write!(f, ", at most {bound:?} stale")?;
        }
        Ok(())
    }
}

/// The time that a read spent waiting, by cause.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::Waited;
///
/// fn total(waited: &Waited) -> std::time::Duration {
///     waited.quorum + waited.apply
/// }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waited {
    /// Waiting for the proof: a quorum, the leader's answer, or a staleness bound.
    pub quorum: Duration,
    /// Waiting for the member to apply the log up to the read index.
    pub apply: Duration,
}

/// The answer to a range read.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::RangeAnswer;
///
/// fn report(answer: &RangeAnswer) {
///     println!("{} keys at revision {}", answer.result.count, answer.header.revision);
///     println!("served at level {}", answer.evidence.level_served);
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeAnswer {
    /// The member that answered, and the revision of the data.
    pub header: Header,
    /// The data.
    pub result: RangeResult,
    /// The proof of consistency.
    pub evidence: Evidence,
}

/// The position of a write in the Raft log.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::WriteEvidence;
///
/// fn report(write: WriteEvidence) {
///     if write.deduplicated {
///         println!("an earlier attempt had already been applied");
///     }
/// }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteEvidence {
    /// The index of the log entry.
    pub log_index: u64,
    /// The term of the log entry.
    pub log_term: u64,
    /// Whether an earlier attempt had already been applied, in which case this is its stored response.
    pub deduplicated: bool,
}

/// The answer to a write.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{DeleteResult, WriteAnswer};
///
/// fn report(answer: &WriteAnswer<DeleteResult>) {
///     println!("{} keys deleted at revision {}", answer.result.deleted, answer.header.revision);
///     println!("log entry {} of term {}", answer.write.log_index, answer.write.log_term);
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteAnswer<T> {
    /// The member that answered, and the revision after the write.
    pub header: Header,
    /// The result of the write.
    pub result: T,
    /// The position of the write in the log.
    pub write: WriteEvidence,
}
