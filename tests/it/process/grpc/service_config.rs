//! `proto/service_config.json` repeats exactly the calls that are safe to repeat.

use std::collections::BTreeSet;

use prost_reflect::DescriptorPool;
use quorate_common::pb::DESCRIPTORS;
use serde_json::Value;

const CONFIG: &str = include_str!("../../../../proto/service_config.json");

/// A second attempt of these could apply a change twice, or be refused because the first has succeeded.
const UNSAFE_TO_REPEAT: [&str; 16] = [
    "Auth.Change",
    "AuthAdmin.DeclareUser",
    "AuthAdmin.RotateSigningKey",
    "Cluster.ChangeMembers",
    "Election.Proclaim",
    "Election.Resign",
    "Kv.Compact",
    "Kv.Delete",
    "Kv.Pipeline",
    "Kv.Put",
    "Kv.Txn",
    "Lease.Grant",
    "Lease.Revoke",
    "LeasedKv.Txn",
    "Lock.Release",
    "Maintenance.Import",
];

pub fn config() -> Value {
    serde_json::from_str(CONFIG).unwrap()
}

#[test_tag::tag(slow)]
#[test]
fn every_method_is_repeated_unless_that_is_unsafe() {
    let mut safe = BTreeSet::new();
    for service in DescriptorPool::decode(DESCRIPTORS).unwrap().services() {
        safe.extend(service.methods().map(|method| method.full_name().to_owned()));
    }
    for method in UNSAFE_TO_REPEAT {
        assert!(safe.remove(&format!("quorate.v1.{method}")), "there is no method {method}");
    }

    let config = config();
    let policies = config["methodConfig"].as_array().unwrap();
    let repeating = policies.iter().filter(|policy| policy.get("retryPolicy").is_some());
    let repeated: BTreeSet<_> = repeating
        .flat_map(|policy| policy["name"].as_array().unwrap())
        .map(|name| format!("{}.{}", name["service"].as_str().unwrap(), name["method"].as_str().unwrap()))
        .collect();

    assert_eq!(repeated, safe, "add a new method to the config, or to UNSAFE_TO_REPEAT");
}
