//! One error of each variant, for the tests of other crates. Only this crate can check that none is missing.

use std::time::Duration;

use crate::{Alarm, Error, Refusal, StartCause};

/// Lists one error of each variant, and fails to compile if a variant is missing.
macro_rules! every_error {
    ($($variant:ident $(($($value:expr),*))? $({$($field:ident: $content:expr),*})?,)*) => {{
        let _ = |error: &Error| match error {
            $(#[allow(unreachable_patterns)] Error::$variant { .. } => (),)*
        };
        vec![$(Error::$variant $(($($value),*))? $({$($field: $content),*})?),*]
    }};
}

impl Error {
    /// Returns at least one error of each variant.
    #[doc(hidden)]
    pub fn samples() -> Vec<Error> {
        let (text, time) = (String::new, Duration::from_secs(1));
        every_error! {
            Invalid(text()),
            Refused { refusal: Refusal::PermissionDenied, why: text() },
            Start(StartCause::Settings.because(text())),
            Decode { key: "key".into(), why: text() },
            TooLarge { what: text(), limit: 1, actual: 2 },
            Compacted { requested: 1, compacted: 2 },
            FutureRevision { requested: 2, current: 1 },
            LeaseNotFound(1),
            LeaseExists(1),
            KeyNotFound("key".into()),
            Alarm(Alarm::NoSpace),
            SessionExpired(1),
            SessionSeq { seq: 1, acknowledged_below: 2 },
            LockLost { owner_key: "key".into(), token: 1, current_token: 2 },
            NotLeader { leader: None },
            WrongRoute { asked: text(), member: 1, role: text(), leader: None },
            NoLeader,
            NoQuorum,
            NotReady(text()),
            ShuttingDown,
            LeaseExpired,
            TooStale { have: None, want: time },
            WaitTimeout { have: 1, want: 2 },
            Deadline { waiting_for: text(), maybe_committed: false },
            Deadline { waiting_for: text(), maybe_committed: true },
            UnknownOutcome(text()),
            Overloaded { what: text(), limit: 1, retry_after: time },
            NoSpace { member: 1, unit: text(), free: 1, needed: 2 },
            Stopped(text()),
            Connection { endpoint: text(), why: text(), maybe_committed: false },
            Connection { endpoint: text(), why: text(), maybe_committed: true },
            Protocol(text()),
            WrongCluster(text()),
            MemberNotFound(1),
            ChangeRefused(text()),
            Removed(1),
        }
    }
}
