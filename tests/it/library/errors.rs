//! How each error appears in every API. Programs and scripts depend on this, so a row of `errors.txt` never changes.

use std::{fs, mem::discriminant, time::Duration};

use quorate::{Alarm, Config, Error, KeyValue, Limit, Refusal, StartCause};
use quorate_api::{HttpError, etcd::EtcdError};
use quorate_client::pb::v1;
use quorate_commands::Failure;
use quorate_common::pb::convert::{self, RequestKind};
use tonic::Status;

use crate::support::repository::root;

const COLUMNS: &str =
    "reason | wire reason | subject | retryable | gRPC | etcd | HTTP | exit | Python | message";

fn samples() -> Vec<Error> {
    let text = || "text".to_owned();
    let second = Duration::from_secs(1);
    let binary = KeyValue {
        key: "k".into(),
        value: vec![0xff].into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        lease: 0,
    };

    let mut samples = vec![
        Error::Invalid(text()),
        Config { join: vec![String::new()], ..Config::standalone("data") }.validate().unwrap_err(),
        binary.text().unwrap_err(),
        Error::too_large(Limit::KeyBytes, 1, 2),
        Error::too_large(Limit::IndexBytes, 1, 2),
        Error::Compacted { requested: 1, compacted: 2 },
        Error::FutureRevision { requested: 2, current: 1 },
        Error::LeaseNotFound(1),
        Error::LeaseExists(1),
        Error::KeyNotFound("k".into()),
        Error::Alarm(Alarm::NoSpace),
        Error::SessionExpired(1),
        Error::SessionSeq { seq: 1, acknowledged_below: 2 },
        Error::LockLost { owner_key: "k".into(), token: 1, current_token: 2 },
        Error::NotLeader { leader: None },
        Error::WrongRoute { asked: "leader".into(), member: 1, role: "follower".into(), leader: None },
        Error::NoLeader,
        Error::NoQuorum,
        Error::NotReady(text()),
        Error::ShuttingDown,
        Error::LeaseExpired,
        Error::TooStale { have: None, want: second },
        Error::WaitTimeout { have: 1, want: 2 },
        Error::deadline(text()),
        Error::deadline("the lock"),
        Error::Deadline { waiting_for: text(), maybe_committed: true },
        Error::UnknownOutcome(text()),
        Error::Overloaded { what: text(), limit: 1, retry_after: second },
        Error::NoSpace { member: 1, unit: "bytes".into(), free: 1, needed: 2 },
        Error::Stopped(text()),
        Error::Connection { endpoint: "a:1".into(), why: text(), maybe_committed: false },
        Error::Connection { endpoint: "a:1".into(), why: text(), maybe_committed: true },
        Error::Protocol(text()),
        Error::WrongCluster(text()),
        Error::MemberNotFound(1),
        Error::ChangeRefused(text()),
        Error::Removed(1),
    ];
    samples.extend(Refusal::ALL.iter().map(|refusal| refusal.because("text")));
    samples
}

/// Chooses the class as `create` in `_errors.py` does, from the table in that file.
fn python_class(error: &Error) -> String {
    let source = fs::read_to_string(root().join("crates/python/quorate/_errors.py")).unwrap();
    let entry = format!("    \"{}\": ", error.reason());
    let listed = source.lines().find_map(|line| line.strip_prefix(&entry)?.strip_suffix(','));

    let unlisted = if error.retryable() { "Unavailable" } else { "Error" };
    if error.maybe_committed() { "UnknownOutcome" } else { listed.unwrap_or(unlisted) }.to_owned()
}

fn row(error: &Error) -> String {
    let detail = convert::error::detail(error, "");
    let columns = [
        error.reason().to_owned(),
        detail.reason().as_str_name().to_owned(),
        detail.subject,
        detail.retryable.to_string(),
        format!("{:?}", convert::code(error)),
        format!("{:?}", Status::from(EtcdError::from(error.clone())).code()),
        HttpError::Call(error.clone()).into_response().status().as_str().to_owned(),
        Failure::from(error.clone()).code.to_string(),
        python_class(error),
        error.to_string(),
    ];
    columns.join(" | ")
}

#[test]
fn every_error_keeps_its_reason_and_its_codes() {
    let rows = Vec::from_iter(samples().iter().map(row));
    let actual = format!("{COLUMNS}\n{}\n", rows.join("\n"));
    let recorded = fs::read_to_string(root().join("tests/it/library/errors.txt")).unwrap();
    assert!(actual == recorded, "the table is now:\n{actual}");
}

#[test]
fn every_error_keeps_its_row_across_the_network() {
    for error in samples() {
        let received = convert::from_status(&convert::to_status(&error, ""), "a:1", RequestKind::Write);
        assert_eq!(row(&received), row(&error));
    }
}

#[test]
fn every_variant_has_a_sample() {
    let sampled = Vec::from_iter(samples().iter().map(discriminant));
    for variant in Error::samples() {
        assert!(sampled.contains(&discriminant(&variant)), "{variant:?} has no row");
    }
}

#[test]
fn local_errors_carry_their_cause_and_their_key() {
    let samples = samples();
    assert!(
        samples
            .iter()
            .any(|error| matches!(error, Error::Start(failed) if failed.cause() == StartCause::Settings))
    );
    assert!(samples.iter().any(|error| matches!(error, Error::Decode { key, .. } if key == "k")));
    assert_eq!(samples.iter().filter(|error| error.is_not_acquired()).count(), 1);
}

#[test]
fn a_refusal_is_decoded_from_its_subject_and_never_from_its_text() {
    let decoded = |subject: &str, why: &str| {
        let reason = v1::Reason::Invalid.into();
        let detail =
            v1::ErrorDetail { reason, subject: subject.into(), why: why.into(), ..Default::default() };
        convert::error::from_detail(detail, why)
    };

    assert_eq!(decoded("invalid_token", "text").refusal(), Some(Refusal::InvalidToken));
    for subject in ["", "of_a_newer_member"] {
        assert_eq!(decoded(subject, "permission denied"), Error::Invalid("permission denied".into()));
    }
}

#[test]
fn an_unknown_reason_keeps_its_verdicts() {
    for (retryable, maybe_committed) in [(false, false), (true, false), (false, true)] {
        let detail = v1::ErrorDetail { reason: 999, retryable, maybe_committed, ..Default::default() };
        let error = convert::error::from_detail(detail, "text");
        assert_eq!((error.retryable(), error.maybe_committed()), (retryable, maybe_committed));
    }
}
