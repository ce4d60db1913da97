//! Compares exit codes with docs/cli.md.

use super::*;

/// Returns the row of an exit code in docs/cli.md.
fn row(code: u8) -> &'static str {
    let rows = include_str!("../../../../docs/cli.md").lines();
    let mut rows = rows.filter(|line| line.starts_with(&format!("| {code} |")));
    rows.next().expect("a row")
}

#[test]
fn exit_codes_match_the_documentation() {
    let key = bytes::Bytes::from("k");
    let lost = || Error::LockLost { owner_key: key.clone(), token: 1, current_token: 0 };
    let too_large = Error::TooLarge { what: "x".into(), limit: 1, actual: 2 };
    for (error, code) in [
        (lost(), 1),
        (Error::LeaseNotFound(1), 1),
        (Error::Invalid("x".into()), 2),
        (too_large, 2),
        (Error::Compacted { requested: 1, compacted: 2 }, 3),
        (Error::FutureRevision { requested: 2, current: 1 }, 3),
        (Error::NoSpace { member: 1, unit: "bytes".into(), free: 1, needed: 2 }, 3),
        (Error::LeaseExists(1), 3),
        (Error::WrongCluster("x".into()), 3),
    ] {
        let reason = format!("`{}`", error.reason());
        let documented = [1, 2].map(|code| row(code).contains(&reason));
        assert_eq!(documented, [code == 1, code == 2], "{reason}");
        assert_eq!(Failure::from(error).code, code, "{reason}");
    }
    // A command that relied on the lock may have run concurrently with another holder, so the exit code is 3
    // (failure) rather than 1 (negative answer).
    assert_eq!(Failure::lock_lost(lost()).code, 3);
    assert!(Failure::not_retryable(&lost()).object.is_some_and(|error| !error.retryable));
    assert!(row(3).contains("`lock_lost` from `lock` and `elect`"), "{}", row(3));
}

#[test]
fn a_usage_error_stays_one_whatever_it_says() {
    for refusal in Refusal::ALL {
        let why = refusal.because("it is not a file").to_string();
        let failure = Failure::usage(&why);

        assert_eq!((failure.code, failure.message), (2, why));
        assert_eq!(serde_json::to_value(failure.object).unwrap()["reason"], "invalid");
    }
}
