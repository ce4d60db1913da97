//! Limits how fast passwords can be guessed.
//!
//! Failures count against the pair of user and address, and against the address. They never count against the user
//! alone, so a stranger elsewhere cannot lock a user out. A client that is already running has a separate count,
//! so a stranger behind the same proxy cannot lock it out. It shows that with its connection or its last token.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use quorate_types::{Error, ROOT};
use tokio::time::Instant;

use super::{Digest, Login};

/// How many wrong passwords an address can try at once for one user, and how soon it can try one more.
const FAILURES_PER_USER_MAX: u32 = 10;
const USER_FAILURE_INTERVAL: Duration = Duration::from_secs(5);

/// How many wrong passwords an address can try at once for all users together, and how soon it can try one more.
const FAILURES_PER_ADDRESS_MAX: u32 = 100;
const ADDRESS_FAILURE_INTERVAL: Duration = Duration::from_millis(500);

/// The maximum size of each table. A full table forgets its less important half.
const ENTRIES_MAX: usize = 16 << 10;

/// Where a login comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LoginOrigin {
    /// `None` for the embedding program, and if the transport does not know the address.
    pub address: Option<IpAddr>,
    /// The number of the connection.
    pub connection: u64,
}

impl LoginOrigin {
    /// Returns the address, or for IPv6 its /64 network, all of which one machine may own.
    pub(super) fn network(self) -> Option<IpAddr> {
        self.address.map(|address| match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        })
    }
}

/// One login. The user is a digest, because a stranger chooses the name and its length.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Attempt {
    pub user: Digest,
    pub source: LoginOrigin,
}

/// What failures count against.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Account {
    Address(Option<IpAddr>),
    UserAtAddress(Digest, Option<IpAddr>),
    IdentifiedUserAtAddress(Digest, Option<IpAddr>),
    UserOnConnection(Attempt),
}

impl Account {
    /// Returns how many failures are allowed at once, and the interval at which one is forgiven.
    fn allowance(self) -> (u32, Duration) {
        match self {
            Account::Address(_) => (FAILURES_PER_ADDRESS_MAX, ADDRESS_FAILURE_INTERVAL),
            _ => (FAILURES_PER_USER_MAX, USER_FAILURE_INTERVAL),
        }
    }
}

/// The recent failures on one member.
#[derive(Default)]
pub(super) struct Attempts {
    /// When all failures of an account will have been forgiven.
    clear_at: HashMap<Account, Instant>,
    /// When each user last logged in on each connection.
    proven_at: HashMap<Attempt, Instant>,
}

impl Attempts {
    /// Returns the accounts that an attempt counts against.
    ///
    /// # Errors
    /// `Overloaded` if one of them has too many failures. The password must then not be examined, even if it is
    /// right: the answer would tell the guesser.
    pub fn admit(&self, attempt: Attempt, login: &Login) -> Result<Vec<Account>, Error> {
        let network = attempt.source.network();
        let accounts = match self.proven_at.contains_key(&attempt) {
            true => vec![Account::UserOnConnection(attempt)],
            false if login.is_identified => vec![Account::IdentifiedUserAtAddress(attempt.user, network)],
            // Root must be able to log in from the address of a user who misbehaves.
            false if login.user == ROOT => vec![Account::UserAtAddress(attempt.user, network)],
            false => vec![Account::UserAtAddress(attempt.user, network), Account::Address(network)],
        };
        accounts.iter().try_for_each(|account| self.check(*account))?;
        Ok(accounts)
    }

    fn check(&self, account: Account) -> Result<(), Error> {
        let Some(clear_at) = self.clear_at.get(&account) else { return Ok(()) };
        let (failures_max, interval) = account.allowance();
        let owed = clear_at.saturating_duration_since(Instant::now());
        match owed.saturating_sub(interval * (failures_max - 1)) {
            Duration::ZERO => Ok(()),
            retry_after => Err(Error::Overloaded {
                what: "the number of failed logins from this address".to_owned(),
                limit: failures_max.into(),
                retry_after,
            }),
        }
    }

    /// Counts an attempt as failed. This happens before its password is examined, so that concurrent and cancelled
    /// attempts count too.
    pub fn charge(&mut self, accounts: &[Account]) {
        make_room(&mut self.clear_at);
        let now = Instant::now();
        for account in accounts {
            let clear_at = self.clear_at.entry(*account).or_insert(now);
            *clear_at = now.max(*clear_at) + account.allowance().1;
        }
    }

    /// Takes back the charge for an attempt whose password was right. Earlier failures still count.
    pub fn refund(&mut self, accounts: &[Account]) {
        for account in accounts {
            self.clear_at.entry(*account).and_modify(|clear_at| *clear_at -= account.allowance().1);
        }
    }

    /// Remembers that the user has logged in on the attempt's connection.
    pub fn record_success(&mut self, attempt: Attempt) {
        make_room(&mut self.proven_at);
        self.proven_at.insert(attempt, Instant::now());
    }
}

/// Removes the half with the earlier times from a full table.
fn make_room<K>(table: &mut HashMap<K, Instant>) {
    if table.len() >= ENTRIES_MAX {
        let mut times: Vec<_> = table.values().copied().collect();
        let median = *times.select_nth_unstable(ENTRIES_MAX / 2).1;
        table.retain(|_, time| *time > median);
    }
}
