//! Draws the limits of a run. Each run makes only some limits tiny, so that one cannot always hide another (Groce et al.,
//! "Swarm testing", ISSTA 2012). Their values differ between members.

use std::{ops::RangeInclusive, time::Duration};

use quorate_types::Limits;
use rand::{RngExt, rngs::SmallRng};

use crate::world::{World, ms};

/// Enough watches for all programs on one member, once the hogs are gone.
const WATCHES_AMPLE: usize = 32;

/// The limits that are tiny in a run.
#[derive(Clone, Copy, Debug)]
pub struct Tiny {
    pub watches: bool,
    pub watches_per_stream: bool,
    pub connections: bool,
    pub calls_in_flight: bool,
    pub client_bytes: bool,
    pub leases: bool,
    pub sessions: bool,
    /// The index, from which the memory for leases, sessions and stored responses follows.
    pub index: bool,
}

pub struct Settings {
    pub tiny: Tiny,
    members: Vec<MemberSettings>,
}

#[derive(Clone)]
struct MemberSettings {
    limits: Limits,
    index_bytes_max: Option<u64>,
    default_timeout: Duration,
}

impl Settings {
    pub fn draw(rng: &mut SmallRng, world: &World) -> Settings {
        let tiny = Tiny {
            watches: rng.random_bool(0.5),
            watches_per_stream: rng.random_bool(0.15),
            connections: rng.random_bool(0.2),
            calls_in_flight: rng.random_bool(0.35),
            client_bytes: rng.random_bool(0.2),
            leases: rng.random_bool(0.2),
            sessions: rng.random_bool(0.2),
            index: rng.random_bool(0.5),
        };

        // Either the programs alone exceed the limit on watches, or only a hog can reach it.
        let watches = if rng.random_bool(0.5) { 1..=12 } else { WATCHES_AMPLE..=WATCHES_AMPLE + 4 };
        let members =
            world.members.iter().map(|_| MemberSettings::draw(rng, tiny, watches.clone())).collect();
        Settings { tiny, members }
    }

    /// Gives each member its settings. Call it before the members start.
    pub fn apply(&self, world: &World) {
        world.trace.event_at(Duration::ZERO, "limits", format!("{:?}", self.tiny));

        for (member, settings) in world.members.iter().zip(self.members.clone()) {
            world.trace.event_at(Duration::ZERO, &member.name(), settings.describe());
            member.adjust_config(move |config| {
                config.limits = settings.limits.clone();
                config.default_timeout = settings.default_timeout;
                if let Some(bytes) = settings.index_bytes_max {
                    config.index_bytes_max = bytes;
                    config.history_kept_min = Some(Duration::from_secs(1));
                }
            });
        }
    }

    /// Whether every member has room for the watches of all programs, once the hogs are gone.
    pub fn has_room_for_watches(&self) -> bool {
        let is_ample = |member: &MemberSettings| member.limits.watches_max >= WATCHES_AMPLE;
        !self.tiny.watches_per_stream && self.members.iter().all(is_ample)
    }
}

impl MemberSettings {
    fn draw(rng: &mut SmallRng, tiny: Tiny, watches: RangeInclusive<usize>) -> MemberSettings {
        let mut draw = |is_tiny: bool, range: RangeInclusive<usize>| is_tiny.then(|| rng.random_range(range));
        let default = Limits::default();

        // Small requests allow a small `client_bytes_max`. No limit follows the memory of the real machine.
        let limits = Limits {
            key_bytes_max: 1 << 10,
            value_bytes_max: 16 << 10,
            request_bytes_max: 32 << 10,
            range_bytes_max: 32 << 10,
            watches_max: draw(tiny.watches, watches).unwrap_or(1000),
            watches_per_stream_max: draw(tiny.watches_per_stream, 1..=4).unwrap_or(1000),
            connections_max: draw(tiny.connections, 12..=24).or(Some(1000)),
            inflight_reads_max: draw(tiny.calls_in_flight, 2..=8).unwrap_or(default.inflight_reads_max),
            inflight_writes_max: draw(tiny.calls_in_flight, 2..=8).unwrap_or(default.inflight_writes_max),
            client_bytes_max: draw(tiny.client_bytes, 256 << 10..=1 << 20).or(Some(128 << 20)),
            // These leave room for the sessions of crashed programs, which outlast the run.
            leases_max: draw(tiny.leases, 70..=110).unwrap_or(default.leases_max),
            sessions_max: draw(tiny.sessions, 40..=56).unwrap_or(default.sessions_max),
            ..default
        };
        let index_bytes_max = draw(tiny.index, 64 << 10..=128 << 10).map(|bytes| bytes as u64);
        MemberSettings { limits, index_bytes_max, default_timeout: ms(rng.random_range(1000..=5000)) }
    }

    fn describe(&self) -> String {
        format!("{:?}, index {:?}, timeout {:?}", self.limits, self.index_bytes_max, self.default_timeout)
    }
}
