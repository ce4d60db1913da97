//! Hazard H6 in `docs/adr/0002-openraft.md`: heartbeats can be delayed, so the
//! configured timings must satisfy minimum ratios. Also covers the vote guard of hazard H2.

use std::time::Duration;

use quorate_config::{Config, MemberAddr};

const MS: Duration = Duration::from_millis(1);

/// Applies `change` to a valid configuration, and returns the resulting validation error.
fn refusal(change: impl FnOnce(&mut Config)) -> String {
    let own = MemberAddr { peer: "127.0.0.1:1".to_owned(), client: String::new() };
    let mut config =
        Config { id: 1, data_dir: "data".into(), members: [(1, own)].into(), ..Config::default() };
    config.validate().expect("valid before the change");
    change(&mut config);
    config.validate().expect_err("invalid after the change").to_string()
}

#[test]
fn h6_the_error_for_unworkable_timings_names_the_field_and_value() {
    let refused = [
        (refusal(|c| c.heartbeat = 100 * MS), "election_timeout_min is 150ms"),
        (refusal(|c| c.election_timeout_min = 149 * MS), "heartbeat of 50ms"),
        (refusal(|c| c.heartbeat = Duration::ZERO), "heartbeat is 0ns"),
        (refusal(|c| c.staleness_interval = Duration::ZERO), "staleness_interval is 0ns"),
        (refusal(|c| c.default_timeout = Duration::ZERO), "default_timeout is 0ns"),
        (refusal(|c| c.timeout_max = Duration::MAX), "must be at most 100 years"),
        (refusal(|c| c.engine_cache_bytes = 1000), "engine_cache_bytes is 1000"),
        (refusal(|c| c.limits.inflight_reads_max = 0), "limits.inflight_reads_max is 0"),
        (refusal(|c| drop(c.members.insert(2, c.members[&1].clone()))), "used by both member 1 and member 2"),
        (refusal(|c| c.election_timeout_max = 150 * MS), "election_timeout_max is 150ms"),
        (refusal(|c| c.clock_drift_max = 0.5), "clock_drift_max is 0.5"),
        (refusal(|c| c.lease_margin = 340 * MS), "lease_margin is 340ms"),
    ];
    for (error, expected) in refused {
        assert!(error.contains(expected), "{expected:?} is not in {error:?}");
    }
}

#[test]
fn h2_the_vote_guard_outlasts_every_lease_that_a_restarted_voter_may_have_promised() {
    for drift in [0.0, 0.05, 0.4] {
        let config = Config { clock_drift_max: drift, ..Config::default() };
        let slowest = config.lease(config.promise()).div_f64(1.0 - drift);
        let fastest = config.vote_guard(config.promise()).div_f64(1.0 + drift);
        assert!(
            slowest < fastest,
            "drift {drift}: the lease lasts {slowest:?} on a slow clock, but a restarted voter with a fast clock \
             refuses to vote for only {fastest:?}"
        );
    }
}
