//! openraft's settings. Some are derived from the member's configuration. The others are fixed,
//! because they protect against known openraft hazards (docs/adr/0002-openraft.md).

use std::time::Duration;

use openraft::SnapshotPolicy;
use quorate_config::{Config, blame_setting};
use quorate_types::{Error, mutant::Mutant};

/// The minimum number of entries to purge at once.
const PURGE_BATCH: u64 = 512;

/// How many commits may wait while a large command is applied. At this bound Raft's task waits too, and sends no
/// heartbeats. Each takes a few hundred bytes.
const UNAPPLIED_COMMITS_MAX: u64 = 1 << 18;

/// Returns openraft's settings for a member.
///
/// # Errors
/// [`Error::Start`] if openraft refuses them.
pub fn settings(config: &Config) -> Result<openraft::Config, Error> {
    let millis = |time: Duration| time.as_millis() as u64;
    let wanted = openraft::Config {
        cluster_name: "quorate".to_owned(),
        heartbeat_interval: millis(config.heartbeat),
        // A follower that has just acknowledged an entry needs no heartbeat. Skipping it delays the next heartbeat by
        // at most a quarter of the interval.
        heartbeat_min_interval: Some(millis(config.heartbeat / 4)),
        election_timeout_min: millis(config.election_timeout_min),
        election_timeout_max: millis(config.election_timeout_max),
        // By default, a restarted leader campaigns at once, although the read leases that it has granted may still
        // be valid (hazard H1 in ADR 0002).
        enable_leader_restore: Some(Mutant::LeaderRestored.is_on()),
        // `PeerNetwork::pre_vote` asks the peer. openraft's default implementation grants every
        // pre-vote (hazard H4 in ADR 0002).
        enable_pre_vote: Some(true),
        allow_log_reversion: Some(false),
        // The node triggers snapshots itself, based on the size of the log.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: config.log_entries_kept,
        purge_batch_size: PURGE_BATCH.min(config.log_entries_kept.max(1)),
        state_machine_channel_size: Some(UNAPPLIED_COMMITS_MAX),
        install_snapshot_timeout: 60_000,
        // This option silences a leader as soon as its lease has expired, which also happens to a healthy leader that is
        // distant or was paused briefly. `Peers::count_silence` waits for more evidence (hazard H13 in ADR 0002).
        quorum_loss_probe_interval: None,
        ..Default::default()
    };
    wanted.validate().map_err(blame_setting)
}
