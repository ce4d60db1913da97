//! The state of one endpoint: all that the client knows about its health. Only [`EndpointState::record`] changes it.

use std::time::Duration;

use quorate_types::Error;
use tokio::time::Instant;

use crate::call::pace::{self, Pace, Sign, Work};

/// How long an endpoint is ranked last after a failure.
pub(super) const DOWN_FOR: Duration = Duration::from_secs(1);

/// How long an address is ranked last if it leads to another cluster, or is advertised and has never worked.
const USELESS_FOR: Duration = Duration::from_secs(30);

/// How long calls avoid a member that has reported that it has no leader.
const LEADERLESS_FOR: Duration = Duration::from_secs(4);

/// The longest time for which calls avoid a member that keeps failing them.
const AVOIDED_FOR_MAX: Duration = Duration::from_secs(32);

/// Something that the client has observed at an endpoint.
pub(crate) enum Observation {
    /// The host name resolved to `addresses`. They were tried in this order, and the one at `index` accepted.
    Accepted { addresses: Vec<String>, index: usize },
    /// An attempt to connect failed.
    DialFailed { error: Error, is_advertised: bool },
    /// A member of this client's cluster stated its id.
    Identified,
    /// The member said whether it has a leader.
    HasLeader(bool),
    /// A survey has found whether the member lacks a leader that another member has.
    CutOff(bool),
    /// The member responded, if only with an error.
    Responded,
    /// A call succeeded.
    Served,
    /// A call failed, and the next one would probably fail too.
    Failed(Error),
    /// The member did not serve a call, which waited this long.
    Refused(Duration),
    /// No other member does better, so this one's refusals do not count against it.
    Excused,
    /// The member was quick, slow or silent in one kind of work.
    Paced(Work, Sign),
    /// The client gave up its connection.
    Disconnected,
    /// The round-trip time was measured. `None` discards the last measurement.
    RoundTrip(Option<Duration>),
}

#[derive(Debug, Default)]
enum Availability {
    /// Nothing speaks against the endpoint. It may not have been tried yet.
    #[default]
    Up,
    /// The member has no leader, so most calls would wait there in vain.
    Leaderless { until: Instant },
    /// The connection was given up, and no new one has worked yet.
    Disconnected,
    /// The endpoint is ranked last until this time. It counts as down until it works again.
    Down { until: Instant, cause: Error },
}

/// How much recent silence speaks against an endpoint, from least to most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    None,
    /// The member was silent not long ago. It responds, but may be cut off or lose packets.
    Overtaken,
    /// The member has not responded since it was found silent.
    Missing,
}

/// The end and the length of the last period in which calls preferred other endpoints.
#[derive(Debug, Default)]
struct Penalty(Option<(Instant, Duration)>);

impl Penalty {
    /// Begins a period four times as long as a call has waited. After a recent period, the new one is at least four
    /// times as long as that.
    fn impose(&mut self, waited: Duration, now: Instant) {
        let base = match self.0 {
            Some((until, _)) if now < until => return,
            Some((until, period)) if now < until + AVOIDED_FOR_MAX => period.max(waited),
            _ => waited,
        };
        let period = base.saturating_mul(4).clamp(DOWN_FOR, AVOIDED_FOR_MAX);
        self.0 = Some((now + period, period));
    }

    fn lasts(&self, now: Instant) -> bool {
        self.0.is_some_and(|(until, _)| now < until)
    }
}

#[derive(Debug, Default)]
pub(crate) struct EndpointState {
    availability: Availability,
    /// Whether a member of this cluster has ever stated its id here.
    is_proven: bool,
    /// Whether the last survey found the member without the leader that another member has.
    is_cut_off: bool,
    /// When the member last responded on the current connection. An accepted connection does not count, because the
    /// kernel accepts it even if the process is frozen.
    responded: Option<Instant>,
    /// The penalty for not serving a call. A successful call does not end it, because a member that is cut
    /// off still serves the calls that need no leader.
    avoided: Penalty,
    /// The penalty for being overtaken. The member may only have been slow, so this moves no read that is kept at it.
    overtaken: Penalty,
    /// When the member was last overtaken, until it responds, fails or loses its connection.
    missing_since: Option<Instant>,
    paces: [Pace; Work::COUNT],
    /// The latest time at which a call began that has been answered.
    answered_up_to: Option<Instant>,
    round_trip: Option<Duration>,
    /// The addresses of the host name, in the order in which to try them. One that fails moves to the end, because
    /// it may accept connections without ever responding.
    resolved: Vec<String>,
}

impl EndpointState {
    pub fn record(&mut self, observation: Observation, now: Instant) {
        match observation {
            Observation::Accepted { addresses, index } => {
                self.resolved = addresses;
                self.resolved.rotate_left(index);
            }
            Observation::DialFailed { error, is_advertised } => {
                self.leave_address();
                self.go_down(error, is_advertised && !self.is_proven, now);
            }
            Observation::Failed(error) => self.go_down(error, false, now),
            Observation::Identified | Observation::Served => {
                self.is_proven |= matches!(observation, Observation::Identified);
                self.hear(now);
                if self.last_failed() {
                    self.availability = Availability::Up;
                }
            }
            // Calls waited at this member because it had no leader. It has one now, so calls stop avoiding it.
            Observation::HasLeader(true) if self.is_leaderless(now) => {
                self.availability = Availability::Up;
                self.avoided = Penalty::default();
            }
            Observation::HasLeader(true) => self.availability = Availability::Up,
            Observation::HasLeader(false) => {
                self.availability = Availability::Leaderless { until: now + LEADERLESS_FOR }
            }
            Observation::CutOff(is_cut_off) => self.is_cut_off = is_cut_off,
            Observation::Responded => self.hear(now),
            Observation::Paced(work, sign) => {
                self.paces[work as usize].record(sign, now);
                match sign {
                    Sign::Took(time) => self.answered_up_to = self.answered_up_to.max(now.checked_sub(time)),
                    Sign::Alive => {}
                    Sign::Overtaken => {
                        self.overtaken.impose(Duration::ZERO, now);
                        self.missing_since = Some(now);
                    }
                }
            }
            Observation::Refused(waited) => self.avoided.impose(waited, now),
            Observation::Excused => self.avoided = Penalty::default(),
            Observation::Disconnected => {
                self.leave_address();
                if self.down_until().is_none() && !self.is_leaderless(now) {
                    self.availability = Availability::Disconnected;
                }
            }
            Observation::RoundTrip(round_trip) => self.round_trip = round_trip,
        }
    }

    fn hear(&mut self, now: Instant) {
        self.responded = Some(now);
        self.missing_since = None;
    }

    fn leave_address(&mut self) {
        self.missing_since = None;
        self.responded = None;
        if self.resolved.len() > 1 {
            self.resolved.rotate_left(1);
        }
    }

    fn go_down(&mut self, cause: Error, has_never_worked: bool, now: Instant) {
        let is_useless = has_never_worked || matches!(cause, Error::WrongCluster(_));
        let period = if is_useless { USELESS_FOR } else { DOWN_FOR };

        self.availability = Availability::Down { until: now + period, cause };
        self.round_trip = None;
        self.missing_since = None;
    }

    pub fn pace(&self, work: Work) -> &Pace {
        &self.paces[work as usize]
    }

    /// Whether a call that began after `time` has been answered.
    pub fn has_answered_after(&self, time: Instant) -> bool {
        self.answered_up_to > Some(time)
    }

    pub fn missing_since(&self) -> Option<Instant> {
        self.missing_since
    }

    pub fn is_overtaken_since(&self, since: Instant) -> bool {
        self.paces.iter().any(|pace| pace.is_overtaken_since(since))
    }

    /// How long the client must have waited before it leaves this member, if no other member has done better.
    pub fn patience_to_leave(&self) -> Duration {
        pace::patience_to_leave(self.pace(Work::Local).usual_max().unwrap_or_default())
    }

    pub(super) fn doubt(&self, now: Instant) -> Doubt {
        match self.missing_since {
            Some(_) => Doubt::Missing,
            None if self.overtaken.lasts(now) => Doubt::Overtaken,
            None => Doubt::None,
        }
    }

    /// Until when the endpoint is ranked last, or `None` if it is not down. The time may have passed already.
    pub fn down_until(&self) -> Option<Instant> {
        if let Availability::Down { until, .. } = self.availability { Some(until) } else { None }
    }

    /// The error for which the endpoint is down.
    pub fn cause(&self) -> Option<&Error> {
        if let Availability::Down { cause, .. } = &self.availability { Some(cause) } else { None }
    }

    /// Whether the last call or connection failed.
    pub fn last_failed(&self) -> bool {
        matches!(self.availability, Availability::Down { .. } | Availability::Disconnected)
    }

    pub fn is_leaderless(&self, now: Instant) -> bool {
        matches!(self.availability, Availability::Leaderless { until } if now < until)
    }

    pub fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// Whether a call would probably fail here.
    pub fn is_avoided(&self, now: Instant) -> bool {
        self.is_leaderless(now) || self.avoided.lasts(now)
    }

    pub fn is_proven(&self) -> bool {
        self.is_proven
    }

    /// The time since the last response on the current connection, or `Duration::MAX` if there has been none.
    pub fn silence(&self, now: Instant) -> Duration {
        self.responded.map_or(Duration::MAX, |responded| now - responded)
    }

    pub fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    pub fn resolved(&self) -> &[String] {
        &self.resolved
    }
}
