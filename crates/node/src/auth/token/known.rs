//! The tokens that a member has verified. Remembering them saves an HMAC per call, and keeps sliding tokens alive.

use std::{
    cmp::Reverse,
    collections::HashMap,
    sync::{
        Arc,
        atomic::{
            AtomicU64,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
};

use parking_lot::RwLock;
use quorate_store::state::{Caller, SigningKey};

use super::claims::{Claims, Expiry};

/// The maximum number of tokens that a member remembers. A forgotten token is valid until its signed expiry.
pub(super) const KNOWN_MAX: usize = 32 << 10;

/// How much further than `token_ttl` an expiry may lie ahead. Members can differ in their clocks and settings.
pub(super) const EXPIRY_MARGIN_MS: u64 = 24 * 3600 * 1000;

type Table = HashMap<Box<[u8]>, Arc<Known>>;

/// The verified tokens of one member.
#[derive(Default)]
pub struct Tokens(RwLock<Table>);

/// A verified token.
#[derive(Debug)]
pub(super) struct Known {
    pub caller: Caller,
    pub expiry: Expiry,
    /// The key that must still be the cluster's, if the token ends with its key.
    required_key: Option<SigningKey>,
    expires_ms: AtomicU64,
    /// The number of open calls that keep the token from expiring.
    calls: AtomicU64,
}

/// What a token is checked against.
#[derive(Clone, Copy)]
pub(super) struct Conditions<'a> {
    pub key: Option<&'a SigningKey>,
    pub now_ms: u64,
    pub ttl_ms: u64,
    /// Whether a token that is verified now stays valid when the key is discarded. This lets running clients survive
    /// the removal of a member. It needs a log format that voids tokens by their password version.
    pub outlives_key: bool,
}

impl Known {
    pub fn begin_call(&self) {
        self.calls.fetch_add(1, Relaxed);
    }

    pub fn end_call(&self, expires_ms: u64) {
        self.expires_ms.fetch_max(expires_ms, Relaxed);
        self.calls.fetch_sub(1, Release);
    }

    fn expires_ms(&self) -> u64 {
        if self.calls.load(Acquire) > 0 { u64::MAX } else { self.expires_ms.load(Relaxed) }
    }
}

impl Tokens {
    /// Returns a token if it has a valid signature and has not expired.
    pub(super) fn verify(&self, token: &[u8], conditions: Conditions) -> Option<Arc<Known>> {
        let known = self.0.read().get(token).cloned();
        let known = known.or_else(|| self.learn(token, conditions))?;
        let has_key = known.required_key.as_ref().is_none_or(|key| Some(key) == conditions.key);
        (has_key && conditions.now_ms < known.expires_ms()).then_some(known)
    }

    fn learn(&self, token: &[u8], conditions: Conditions) -> Option<Arc<Known>> {
        let Conditions { key, now_ms, ttl_ms, outlives_key } = conditions;
        let claims = Claims::verify(token, key?)?;
        if claims.expires_ms.checked_sub(now_ms)? > ttl_ms.saturating_add(EXPIRY_MARGIN_MS) {
            return None;
        }
        let known = Known {
            caller: Caller::user(claims.user, Some(claims.password_version)),
            expiry: claims.expiry,
            required_key: key.copied().filter(|_| !outlives_key),
            expires_ms: claims.expires_ms.into(),
            calls: 0.into(),
        };
        let mut table = self.0.write();
        if table.len() >= KNOWN_MAX {
            make_room(&mut table, now_ms);
        }
        Some(table.entry(token.into()).or_insert(Arc::new(known)).clone())
    }
}

/// Halves the table. The users with the most tokens lose those that expire first, so that the logins of one user
/// cannot push out the tokens of another.
fn make_room(table: &mut Table, now_ms: u64) {
    let mut alive: Vec<_> = table.drain().filter(|(_, known)| now_ms < known.expires_ms()).collect();
    alive.sort_by_cached_key(|(_, known)| Reverse(known.expires_ms()));
    let mut counts = HashMap::<u64, usize>::new();
    let mut rank =
        |known: &Known| *counts.entry(known.caller.share()).and_modify(|count| *count += 1).or_default();
    let mut ranked: Vec<_> = alive.into_iter().map(|entry| (rank(&entry.1), entry)).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    table.extend(ranked.into_iter().take(KNOWN_MAX / 2).map(|(_, entry)| entry));
}
