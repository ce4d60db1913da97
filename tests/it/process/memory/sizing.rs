//! The formula in `docs/sizing.md` leaves room to undo the deletion of all keys, and for the connected programs.

use std::fs;

use quorate_api::charges::{PIPELINE_BYTES, WATCH_STREAM_BYTES};
use quorate_config::machine::{connection_bytes_max, index_bytes_max};
use quorate_transport::connection_bytes;

use super::*;
use crate::support::{
    cluster::{Cluster, Spec},
    load::connect,
    repository::root,
};

const KEY_BYTES: usize = 100;

/// Enough keys that the index gets more than its minimum.
const KEYS: usize = 25_000;

/// The numbers of the manual's formula.
struct Formula {
    key_overhead: f64,
    lease_overhead: f64,
    factor: f64,
    fixed_mib: f64,
    program_kib: f64,
}

impl Formula {
    fn read() -> Formula {
        let page = fs::read_to_string(root().join("docs/sizing.md")).unwrap();
        let after =
            |words: &str| page.split_once(words).expect(words).1.split(' ').next().unwrap().parse().unwrap();
        Formula {
            key_overhead: after("Allow each key its length plus "),
            lease_overhead: after("A key with a lease needs its length again, plus "),
            factor: after("2. Give each member "),
            fixed_mib: after("times the index's size, plus "),
            program_kib: after("## Connected programs\n\nAllow "),
        }
    }

    fn index(&self, keys: usize) -> f64 {
        keys as f64 * (KEY_BYTES as f64 + self.key_overhead)
    }

    fn memory(&self, index: f64) -> u64 {
        (index * self.factor + self.fixed_mib * f64::from(1 << 20)) as u64
    }
}

async fn filled(members: u64, index_bytes_max: u64, keys: usize, flags: &[&str]) -> Cluster {
    let mut spec = Spec { members, ..Spec::stable_leader() };
    spec.flags.extend(["--index-bytes-max".to_owned(), index_bytes_max.to_string()]);
    spec.flags.extend(flags.iter().map(|flag| flag.to_string()));

    let cluster = Cluster::start(spec).await;
    load(&connect(&cluster), keys, KEY_BYTES, 0).await;
    cluster
}

#[test]
fn a_member_that_is_sized_by_the_manual_has_room_for_its_programs() {
    let formula = Formula::read();

    // A program has a session and a watch, which count as data, and a stream for each.
    let program_data = 3 << 10;
    let streams = (WATCH_STREAM_BYTES + PIPELINE_BYTES) as u64;

    // If every key is short and has its own lease, the data is about twice as large as the index. The manual asks for
    // more memory with TLS, but keys without leases do not need it.
    let cases = [(connection_bytes(false), 2.1), (connection_bytes(true), 1.0)];

    for programs in [500, 2048, 4096, 30_000] {
        for index_mib in [0, 10, 38, 240, 1200] {
            let index = f64::from(index_mib << 20);
            let memory = formula.memory(index) + programs * formula.program_kib as u64 * 1024;

            // To connect more programs than the default allows, an operator sets the limit, which then holds.
            let default_limit = (memory / (128 << 10)).min(4096).max(memory / (256 << 10));
            let programs = programs.min(default_limit);

            for (connection, data_factor) in cases {
                let room =
                    connection_bytes_max(memory, (index * data_factor) as u64 + programs * program_data);
                let that_fit = room / (connection as u64 + streams);
                assert!(
                    that_fit >= programs,
                    "{that_fit} of {programs} programs fit into {} MiB",
                    memory >> 20
                );
            }
        }
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn members_that_are_sized_by_the_manual_keep_the_history_of_a_delete_and_its_undo() {
    let formula = Formula::read();
    let limit = index_bytes_max(formula.memory(formula.index(KEYS)));
    let cluster = filled(3, limit, KEYS, &["--history-kept-min", "0s"]).await;
    let client = connect(&cluster);

    let deleted = cluster.cli(&["del", PREFIX, "--prefix", "-o", "json", "--timeout", "30s"]).expect(0);
    assert_eq!(deleted.stderr, "");
    client.put("service", "v").await.unwrap();

    let revision = deleted.json()["header"]["revision"].to_string();
    cluster.cli(&["undo", &revision, PREFIX, "--prefix", "--timeout", "30s"]).expect(0);
    assert_eq!(count(&client).await, KEYS);

    for status in cluster.cli(&["status", "-o", "json"]).expect(0).json().as_array().unwrap() {
        assert!(status["compact_revision"] == 1 && status["history_at_risk"] == false, "{status}");
        assert!(status["index_bytes"].as_f64().unwrap() <= formula.index(KEYS + 1), "{status}");
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_sized_by_the_manual_has_room_for_a_lease_on_each_key() {
    let (formula, keys) = (Formula::read(), 30_000);
    let index =
        keys as f64 * (2.0 * fill::TTL_KEY_BYTES as f64 + formula.key_overhead + formula.lease_overhead);
    let limit = index_bytes_max(formula.memory(index));
    let cluster = filled(1, limit, 0, &["--history-kept-min", "0s"]).await;

    fill::put_with_ttl(&cluster.node(1), 0..keys).await.unwrap();

    let status = &cluster.cli(&["status", "-o", "json"]).expect(0).json()[0];
    assert!(status["compact_revision"] == 1 && status["history_at_risk"] == false, "{status}");
    cluster.cli(&["health"]).expect(0);
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn del_says_if_its_history_may_be_discarded() {
    // 200 keys take 37,600 bytes of the index.
    let cases: [(u64, &[&str], bool); 3] =
        [(48_000, &[], true), (52_000, &[], false), (48_000, &["--history-kept", "30m"], false)];

    for (limit, flags, is_at_risk) in cases {
        let cluster = filled(1, limit, 200, flags).await;
        let deleted = cluster.cli(&["del", PREFIX, "--prefix"]).expect(0);
        assert_eq!(deleted.stderr.contains("undo"), is_at_risk, "{limit} {flags:?}: {deleted:?}");
    }
}
