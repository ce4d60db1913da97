//! Examines the passwords of logins, and hashes new ones.
//!
//! - A hash is slow on purpose (`password`). Few run at once, on blocking threads, and addresses and users take turns.
//! - Wrong passwords are limited per user and address (`attempts`).
//! - The verdict on a password is remembered. etcd's Go client logs in for every stream, and a client with an old
//!   password tries it again and again. Neither costs a second hash, or counts as a second failure.

mod attempts;
mod password;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread::available_parallelism,
    time::Duration,
};

use parking_lot::Mutex;
use quorate_common::env::blocking;
use quorate_types::{Error, Refusal, Secret};
use ring::hmac;
use tokio::{
    sync::OnceCell,
    time::{Instant, timeout_at},
};

pub use self::{
    attempts::LoginOrigin,
    password::{has_weak_secrets, hash_password},
};
use self::{
    attempts::{Account, Attempt, Attempts},
    password::{PASSWORD_BYTES_MAX, check_password},
};
use crate::admission::{QueueLoad, Queued, Turns};

/// The maximum number of hashes that run at once. A member gives them at most a quarter of its processors, but at
/// least one.
const HASHES_MAX: usize = 4;

/// The number of waiting hashes at which the queue is full. It then takes only the first hash of each [`Lane`], so
/// that no client can keep others out. The limits on failures bound the lanes of an address.
const HASHES_WAITING_MAX: usize = 1024;

/// The maximum number of remembered verdicts. Those on wrong passwords are forgotten first.
const VERDICTS_MAX: usize = 16 << 10;

/// A keyed hash that identifies a user, or a user with a password.
type Digest = [u8; 32];

/// Whether a password is right. Concurrent logins with the same password wait for one hash.
type PasswordCheck = Arc<OnceCell<bool>>;

/// A user at an address. Addresses take turns at hashing, and so do the users at one address.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Lane {
    network: Option<IpAddr>,
    user: Digest,
}

impl Queued for Lane {
    fn shares_turns_with(self, other: Lane) -> bool {
        self.network == other.network
    }
}

/// The logins on one member.
pub struct Logins {
    /// The key of the digests. It is random and never stored, so the time that a lookup takes reveals nothing.
    key: hmac::Key,
    recent: Mutex<Recent>,
    turns: Arc<Turns<Lane>>,
    accepted: AtomicU64,
    failed: AtomicU64,
    limited: AtomicU64,
}

#[derive(Default)]
struct Recent {
    attempts: Attempts,
    verdicts: HashMap<Digest, PasswordCheck>,
}

/// A login, with what the member knows about its user.
pub struct Login<'a> {
    pub user: &'a str,
    pub password: &'a Secret,
    /// `None` if the user does not exist, or has no password.
    pub stored_hash: Option<&'a str>,
    pub source: LoginOrigin,
    /// Whether the call has a valid token or certificate of the same user.
    pub is_identified: bool,
}

impl Default for Logins {
    fn default() -> Logins {
        let processors = available_parallelism().map_or(1, usize::from);
        Logins {
            key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<Digest>()),
            recent: Mutex::default(),
            turns: Turns::new((processors / 4).clamp(1, HASHES_MAX)),
            accepted: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            limited: AtomicU64::new(0),
        }
    }
}

impl Logins {
    /// Checks the password of a login. An unknown user is treated exactly like a wrong password.
    ///
    /// # Errors
    /// [`Refusal::LoginFailed`], `Overloaded` after too many failures, or `Deadline`.
    pub async fn verify(&self, login: Login<'_>, deadline: Instant) -> Result<(), Error> {
        let is_right = self.judge(&login, deadline).await;
        let counter = match is_right {
            Ok(true) => &self.accepted,
            Ok(false) => &self.failed,
            Err(_) => &self.limited,
        };
        counter.fetch_add(1, Relaxed);
        if is_right? { Ok(()) } else { Err(Refusal::LoginFailed.into()) }
    }

    /// Hashes a new password.
    ///
    /// # Errors
    /// `Invalid` if the password is empty or too long, `Overloaded` or `Deadline`.
    pub async fn hash(&self, password: Secret, lane: Lane, deadline: Instant) -> Result<String, Error> {
        check_password(password.expose())?;
        self.run_in_lane(lane, deadline, move || hash_password(password.expose())).await?
    }

    /// Returns whether a new password has the stored `hash`. It does not count as a guess, so only root may ask.
    ///
    /// # Errors
    /// The same as for [`Logins::hash`].
    pub async fn matches(
        &self,
        password: Secret,
        hash: String,
        lane: Lane,
        deadline: Instant,
    ) -> Result<bool, Error> {
        check_password(password.expose())?;
        self.run_in_lane(lane, deadline, move || password::verify(password.expose(), Some(&hash))).await
    }

    pub fn lane(&self, user: &str, source: LoginOrigin) -> Lane {
        Lane { network: source.network(), user: self.digest(&[user]) }
    }

    /// Returns the number of logins with each result.
    pub fn counts(&self) -> [(&'static str, u64); 3] {
        [("accepted", &self.accepted), ("failed", &self.failed), ("limited", &self.limited)]
            .map(|(result, count)| (result, count.load(Relaxed)))
    }

    pub fn queue(&self) -> QueueLoad {
        self.turns.load("password_hashes")
    }

    async fn judge(&self, login: &Login<'_>, deadline: Instant) -> Result<bool, Error> {
        let &Login { user, password, stored_hash, source, .. } = login;
        // No password is this long, and even a digest of megabytes would delay heartbeats.
        if password.expose().len() > PASSWORD_BYTES_MAX {
            return Ok(false);
        }
        let attempt = Attempt { user: self.digest(&[user]), source };
        // The stored hash is part of the question, so a new password voids the old verdicts.
        let question = self.digest(&[user, stored_hash.unwrap_or_default(), password.expose()]);
        let (verdict, charged) = self.recent.lock().begin(attempt, login, question)?;
        let examine = || {
            let (password, hash) = (password.clone(), stored_hash.map(str::to_owned));
            self.run_in_lane(self.lane(user, source), deadline, move || {
                password::verify(password.expose(), hash.as_deref())
            })
        };
        let is_right =
            *timeout_at(deadline, verdict.get_or_try_init(examine)).await.map_err(|_| late())??;
        if is_right {
            let attempts = &mut self.recent.lock().attempts;
            attempts.refund(&charged);
            attempts.record_success(attempt);
        }
        Ok(is_right)
    }

    /// Runs `work` on a blocking thread when it is the turn of `lane`. The turn lasts until the work is done, even
    /// if the caller stops waiting.
    async fn run_in_lane<T: Send + 'static>(
        &self,
        lane: Lane,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        if self.queue().waiting >= HASHES_WAITING_MAX && self.turns.is_waiting(lane) {
            return Err(Error::Overloaded {
                what: "the number of passwords that wait to be hashed".to_owned(),
                limit: HASHES_WAITING_MAX as u64,
                retry_after: Duration::from_secs(1),
            });
        }
        let turn = timeout_at(deadline, self.turns.next(lane)).await.map_err(|_| late())?;
        let done = blocking(move || {
            let _turn = turn;
            work()
        });
        done.await.map_err(|panic| Error::Stopped(panic.to_string()))
    }

    fn digest(&self, parts: &[&str]) -> Digest {
        let mut context = hmac::Context::with_key(&self.key);
        for part in parts {
            // A longer part is truncated. No user has such a name, so two logins that collide would both fail.
            context.update(&part.len().to_le_bytes());
            context.update(&part.as_bytes()[..part.len().min(PASSWORD_BYTES_MAX)]);
        }
        context.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

impl Recent {
    /// Admits an attempt. Returns the verdict on its password, which may still be open, and the accounts that were
    /// charged. Only a new password is a new guess.
    fn begin(
        &mut self,
        attempt: Attempt,
        login: &Login,
        question: Digest,
    ) -> Result<(PasswordCheck, Vec<Account>), Error> {
        let accounts = self.attempts.admit(attempt, login)?;
        if let Some(verdict) = self.verdicts.get(&question) {
            return Ok((verdict.clone(), Vec::new()));
        }
        if self.verdicts.len() >= VERDICTS_MAX {
            let right = self.verdicts.drain().filter(|(_, verdict)| verdict.get() == Some(&true));
            self.verdicts = right.take(VERDICTS_MAX / 2).collect();
        }
        self.attempts.charge(&accounts);
        Ok((self.verdicts.entry(question).or_default().clone(), accounts))
    }
}

fn late() -> Error {
    Error::deadline("other passwords to be hashed")
}
