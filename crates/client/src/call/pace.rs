//! How long a member usually takes, when it was last heard, and when its answer is late. Nothing here reads a clock.

use std::time::Duration;

use quorate_types::Level;
use tokio::time::Instant;

/// No answer is late sooner than this, because a healthy member can wait that long for a processor.
pub(crate) const PATIENCE_MIN: Duration = Duration::from_millis(40);

/// The time that a member gets beyond its round trip, if there is no measurement or a mistake would be costly.
const BENEFIT_OF_DOUBT: Duration = Duration::from_millis(200);

/// What the client waits for. Each kind is judged separately: the kinds take different times, and a member that is cut
/// off from the others still does some of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    Dial,
    /// A small read that involves no other member.
    Local,
    /// A small read that involves other members only if this one lags or lacks a lease.
    Recent,
    /// A small read that a quorum confirms.
    Quorum,
    Renewal,
    Write,
    /// A read of any size.
    Scan,
    /// A read of any size that involves no other member.
    LocalScan,
    /// The start of a watch, or a progress report.
    Watch,
}

impl Work {
    pub const COUNT: usize = Work::Watch as usize + 1;

    pub fn of_read(level: Level, is_large: bool) -> Work {
        match level {
            Level::Eventual if is_large => Work::LocalScan,
            _ if is_large => Work::Scan,
            Level::Eventual => Work::Local,
            Level::Linearizable => Work::Quorum,
            Level::Log => Work::Write,
            _ => Work::Recent,
        }
    }

    /// Whether only a member that reaches a quorum can do this work.
    pub fn needs_quorum(self) -> bool {
        matches!(self, Work::Quorum | Work::Renewal | Work::Write | Work::Scan)
    }

    /// For work that can take long on a healthy member, returns the kind of small read that tells slow from silent.
    pub fn probe(self) -> Option<Work> {
        match self {
            Work::Write | Work::Scan => Some(Work::Quorum),
            Work::LocalScan | Work::Watch => Some(Work::Local),
            Work::Dial | Work::Local | Work::Recent | Work::Quorum | Work::Renewal => None,
        }
    }
}

/// Something that the client has observed about one kind of work.
#[derive(Clone, Copy)]
pub(crate) enum Sign {
    /// The work succeeded after this time.
    Took(Duration),
    /// The member has shown that it is only slow.
    Alive,
    /// The member stayed silent, and the work went to another one.
    Overtaken,
}

/// The record of one kind of work at one endpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pace {
    times: Option<Times>,
    pub(super) heard: Option<Instant>,
    pub(super) overtaken: Option<Instant>,
}

/// Moving averages with the weights of TCP's retransmission timer (RFC 6298).
#[derive(Clone, Copy, Debug)]
struct Times {
    mean: Duration,
    deviation: Duration,
}

impl Pace {
    pub fn record(&mut self, sign: Sign, now: Instant) {
        match sign {
            Sign::Took(time) => {
                let first = Times { mean: time, deviation: time / 4 };
                self.times = Some(self.times.map_or(first, |times| times.with(time)));
                self.heard = Some(now);
            }
            Sign::Alive => self.heard = Some(now),
            Sign::Overtaken => self.overtaken = Some(now),
        }
    }

    /// The time that hardly any answer exceeds, or `None` before the first answer.
    pub fn usual_max(&self) -> Option<Duration> {
        self.times.map(Times::usual_max)
    }

    pub fn is_overtaken_since(&self, since: Instant) -> bool {
        self.overtaken >= Some(since)
    }
}

impl Times {
    fn usual_max(self) -> Duration {
        self.mean * 3 + self.deviation * 4
    }

    fn with(self, time: Duration) -> Times {
        // One call that has waited for an election must not hide the next failure.
        let time = time.min(self.usual_max().max(PATIENCE_MIN));
        Times {
            mean: (self.mean * 7 + time) / 8,
            deviation: (self.deviation * 3 + self.mean.abs_diff(time)) / 4,
        }
    }
}

/// Returns the time after which `work` is late. `usual` is [`Pace::usual_max`] for that work, and `round_trip` is the same
/// for a request that takes the member no time.
pub(crate) fn patience(work: Work, usual: Option<Duration>, round_trip: Duration) -> Duration {
    match (work, usual) {
        // Another dial costs little, and the first one goes on.
        (Work::Dial, usual) => usual.unwrap_or(Duration::MAX).clamp(PATIENCE_MIN, BENEFIT_OF_DOUBT / 2),
        (Work::Watch, _) | (_, None) => patience_to_leave(round_trip),
        (_, Some(usual)) => usual.max(PATIENCE_MIN),
    }
}

/// Returns how long the client must have waited before it leaves a member, if no other member has done better.
pub(crate) fn patience_to_leave(round_trip: Duration) -> Duration {
    BENEFIT_OF_DOUBT + round_trip
}
