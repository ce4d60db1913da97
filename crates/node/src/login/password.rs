//! Hashes and verifies passwords with Argon2id. Both take tens of milliseconds, so they must not run on an async
//! thread.

use argon2::{Argon2, Params, PasswordHasher, PasswordVerifier};
use quorate_common::env;
use quorate_types::Error;

/// The maximum length of a password.
pub const PASSWORD_BYTES_MAX: usize = 1024;

/// The memory that one hash fills. Each stored hash names its own cost, so a later release can raise this.
const HASH_MEMORY_BYTES: u32 = 19 << 20;

/// The number of passes over that memory.
const HASH_PASSES: u32 = 2;

/// Refuses a password that may not be set.
pub fn check_password(password: &str) -> Result<(), Error> {
    match password.len() {
        0 => Err(Error::Invalid("the password is empty: choose one".into())),
        1..=PASSWORD_BYTES_MAX => Ok(()),
        _ => Err(Error::Invalid(format!("the password is too long: use at most {PASSWORD_BYTES_MAX} bytes"))),
    }
}

/// Returns the hash of a new password as a PHC string, which includes the cost and a random salt.
///
/// # Errors
/// `Invalid` if the password is empty or too long.
pub fn hash_password(password: &str) -> Result<String, Error> {
    check_password(password)?;
    salted_hash(password)
}

/// Returns whether `password` has the stored `hash`. Without a hash the answer is no, after the same work, so that
/// its duration does not reveal which users exist.
pub(super) fn verify(password: &str, hash: Option<&str>) -> bool {
    match hash {
        // The crate compares in constant time.
        Some(hash) => Argon2::default().verify_password(password.as_bytes(), hash).is_ok(),
        None => {
            let _ = std::hint::black_box(salted_hash(password));
            false
        }
    }
}

fn salted_hash(password: &str) -> Result<String, Error> {
    let random = || if has_weak_secrets() { env::random() } else { rand::random() };
    let salt = [random().to_le_bytes(), random().to_le_bytes()].concat();
    let hash = Argon2::from(cost()).hash_password_with_salt(password.as_bytes(), &salt);
    hash.map(|hash| hash.to_string())
        .map_err(|why| Error::Invalid(format!("cannot hash the password: {why}")))
}

/// Whether hashes are cheap, and salts and keys follow from a seed. A simulation needs that, because it starts thousands
/// of clusters and must be repeatable. Outside of the tests' builds, this is the constant `false`.
pub fn has_weak_secrets() -> bool {
    cfg!(any(test, feature = "weak-secrets")) && env::is_simulated()
}

fn cost() -> Params {
    let (kib, passes) =
        if has_weak_secrets() { (Params::MIN_M_COST, 1) } else { (HASH_MEMORY_BYTES >> 10, HASH_PASSES) };
    Params::new(kib, passes, 1, None).expect("the constants are within Argon2's bounds")
}
