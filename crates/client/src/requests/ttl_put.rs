//! The steps of a put with a time to live, for the client, the embedded member and the HTTP API.
//!
//! The put waits for the grant of its lease, although `LeasedKv.Txn` would save a round trip. The id of the lease has
//! only 20 random bits, so about one in a million puts draws the id that its key already has. Only the grant's answer
//! reveals that. A put that did not wait would get the old lease, and its key would expire early.

use std::time::Duration;

use quorate_types::{Error, Grant, LeaseId, ttl_lease};

use crate::api::AsyncResult;

/// The calls of one put with a time to live.
pub trait TtlPut {
    /// The answer to the put.
    type Answer;

    /// Returns a random number for the id of a lease.
    fn random(&self) -> u64;

    /// Grants a lease.
    fn grant(&self, grant: Grant) -> impl AsyncResult<LeaseId>;

    /// Puts the key with this lease.
    fn put(&self, lease: LeaseId) -> impl AsyncResult<Self::Answer>;

    /// Tries to revoke a lease that no key has. If that fails, the lease expires.
    fn revoke(&self, lease: LeaseId) -> impl Future<Output = ()> + Send;

    /// Fails unless there is time to begin again.
    fn check_time(&self) -> Result<(), Error>;
}

/// Grants a lease that ends as soon as `key` leaves it, and puts the key with that lease.
pub async fn put_with_ttl<P: TtlPut>(calls: &P, key: &[u8], ttl: Duration) -> Result<P::Answer, Error> {
    loop {
        let id = ttl_lease::id_for(key, ttl, calls.random());
        let lease = match calls.grant(Grant { id, ttl, session: false }).await {
            Err(Error::LeaseExists(_)) => continue,
            granted => granted.map_err(without_effect)?,
        };

        match calls.put(lease).await {
            // The put took longer than the time to live, for example because of an election.
            Err(Error::LeaseNotFound(_)) => calls.check_time()?,
            Err(error) if leaves_lease_unused(&error) => {
                calls.revoke(lease).await;
                return Err(error);
            }
            answer => return answer,
        }
    }
}

/// Converts the error of a grant. Its outcome is never unknown, because the put has not been sent: at worst, an empty
/// lease stays until it expires.
fn without_effect(error: Error) -> Error {
    match error {
        Error::Deadline { .. } => Error::deadline("a lease for the key"),
        Error::Connection { endpoint, why, .. } => {
            Error::Connection { endpoint, why, maybe_committed: false }
        }
        // The leader was lost while it had the grant.
        Error::UnknownOutcome(_) => Error::NoLeader,
        error => error,
    }
}

/// Whether the error of a put proves that no key has its lease. Otherwise a revocation could delete a value that
/// was written, or hit a lease with the same id in another cluster.
fn leaves_lease_unused(error: &Error) -> bool {
    !error.maybe_committed() && !matches!(error, Error::Protocol(_) | Error::WrongCluster(_))
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use parking_lot::Mutex;

    use super::*;

    /// The name of an expected call, and its answer.
    type Call = (&'static str, Result<(), Error>);

    const GRANT: Call = ("grant", Ok(()));
    const PUT: Call = ("put", Ok(()));

    struct Script(Mutex<VecDeque<Call>>);

    impl Script {
        fn answer(&self, call: &str) -> Result<(), Error> {
            let (expected, answer) = self.0.lock().pop_front().expect("no further call");
            assert_eq!(call, expected);
            answer
        }
    }

    impl TtlPut for Script {
        type Answer = ();

        fn random(&self) -> u64 {
            0
        }

        async fn grant(&self, grant: Grant) -> Result<LeaseId, Error> {
            self.answer("grant").map(|()| grant.id)
        }

        async fn put(&self, _: LeaseId) -> Result<(), Error> {
            self.answer("put")
        }

        async fn revoke(&self, _: LeaseId) {
            let _ = self.answer("revoke");
        }

        fn check_time(&self) -> Result<(), Error> {
            self.answer("time")
        }
    }

    async fn run(calls: Vec<Call>) -> Result<(), Error> {
        let script = Script(Mutex::new(calls.into()));
        let answer = put_with_ttl(&script, b"key", Duration::from_secs(1)).await;
        assert!(script.0.lock().is_empty(), "a call was left out");
        answer
    }

    #[tokio::test]
    async fn a_put_never_uses_a_lease_that_existed() {
        assert_eq!(run(vec![("grant", Err(Error::LeaseExists(1))), GRANT, PUT]).await, Ok(()));
    }

    #[tokio::test]
    async fn a_put_that_outlasts_its_lease_begins_again_while_there_is_time() {
        let late = || ("put", Err(Error::LeaseNotFound(1)));
        assert_eq!(run(vec![GRANT, late(), ("time", Ok(())), GRANT, PUT]).await, Ok(()));

        let timeout = || Err(Error::deadline("the put"));
        assert_eq!(run(vec![GRANT, late(), ("time", timeout())]).await, timeout());
    }

    #[tokio::test]
    async fn only_a_put_that_may_be_written_is_unknown_and_keeps_its_lease() {
        let unknown = || Err(Error::UnknownOutcome("the leader was lost".into()));
        assert_eq!(run(vec![("grant", unknown())]).await, Err(Error::NoLeader));
        assert_eq!(run(vec![GRANT, ("put", unknown())]).await, unknown());

        let refused = || Err(Error::NoQuorum);
        assert_eq!(run(vec![GRANT, ("put", refused()), ("revoke", Ok(()))]).await, refused());
    }
}
