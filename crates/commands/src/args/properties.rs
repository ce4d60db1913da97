//! Each small parser either reads what was written, or refuses it.

use std::time::Duration;

use proptest::{prelude::*, test_runner::RngSeed};
use quorate_types::{
    Op, Put,
    input::{Address, duration},
};

use super::{kv::parse_guard, parsers::lease_id};
use crate::{byte_size, txn};

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn a_bare_value_is_stored_whole(value in "[a-c][!-~]{0,4}[a-c]") {
        if let Ok(txn) = txn::text::parse(&format!("then put k {value}; then put l m")) {
            prop_assert_eq!(txn.then_ops, [Op::put("k", value), Op::put("l", "m")]);
        }
    }

    #[test]
    fn a_quoted_value_is_stored_whole(value: Vec<u8>) {
        let quoted = value.escape_ascii().to_string().replace("\\'", "'");
        prop_assert_eq!(txn::text::parse(&format!("then put k \"{quoted}\""))?.then_ops, [Op::put("k", value)]);
    }

    #[test]
    fn a_lease_is_the_same_in_each_spelling(lease in prop_oneof![1..1u64 << 60, (1u64 << 52)..(1 << 52) + 99]) {
        for text in [lease.to_string(), format!("{lease:016x}"), format!("{lease:#x}")] {
            prop_assert_eq!(lease_id(&text), Ok(lease));
            let put = Op::Put(Put { key: "k".into(), value: "v".into(), lease, prev_kv: false });
            prop_assert_eq!(txn::text::parse(&format!("then put k v lease {text}"))?.then_ops, [put]);
        }
        let rounded = lease_id(&format!("{:.1}", lease as f64));
        prop_assert!(rounded.is_err() || rounded == Ok(lease));
    }

    #[test]
    fn a_duration_has_all_its_parts(hours in 1..99u64, minutes in 1..99u64, between in "[ ,:_-]") {
        let whole = Duration::from_secs(hours * 3600 + minutes * 60);
        prop_assert_eq!(duration::parse(&format!("{hours}h {minutes}m")), Ok(whole));
        let without_unit = duration::parse(&format!("{hours}{between}{minutes}m"));
        prop_assert!(without_unit.is_err());
    }

    #[test]
    fn a_size_has_all_its_digits(whole in 1..9999u64, between in "[ ,_e-]") {
        prop_assert_eq!(byte_size::parse(&format!("{whole}.5MiB")), Ok((2 * whole + 1) << 19));
        let broken = byte_size::parse::<u64>(&format!("{whole}{between}5MiB"));
        prop_assert!(broken.is_err());
    }

    #[test]
    fn an_address_keeps_its_host_and_port(host in "[a-c][ -~]{0,2}[a-c]", port in 1..99_999u32) {
        if let Ok(address) = Address::parse(&format!("{host}:{port}")) {
            prop_assert_eq!((address.host(), address.port().into()), (&*host, port));
        }
    }

    #[test]
    fn a_guard_keeps_its_key(key in "[a:0 ]{1,6}", token: u64) {
        let guard = parse_guard(format!("{key}:{token}").into()).unwrap();
        prop_assert_eq!((&guard.owner_key[..], guard.fencing_token), (key.as_bytes(), token));
    }
}
