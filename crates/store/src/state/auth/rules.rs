//! Decides who may do what. Apply calls these functions, so they are rules of the log format.
//!
//! | to | a user needs |
//! |---|---|
//! | read, watch, compare or guard on keys, or get previous pairs | to read all of the range |
//! | put or delete | to write all of the range |
//! | run a transaction | what all its compares and operations need, in both branches, at any depth |
//! | attach a key to a lease, renew it or revoke it | to write all its keys |
//! | list the keys of a lease | to read them all |
//! | do either with a session, or with a lease that has no keys | also to own it, unless nobody does |
//! | write exactly once in a session | to own it |
//! | set a password | to be that user |
//! | do anything else that changes the state | the role `root`, which allows everything |

use bytes::Bytes;
use quorate_types::{Error, KeyRange, LeaseId, ROOT};

use super::{Auth, AuthUpdate, Caller, Denial, UserRecord};
use crate::state::{Command, Operation, Part, Parts, Plan, Rejection, leases::Leases};

/// Keys are never empty.
pub(super) const LOWEST_KEY: &[u8] = b"\0";

/// The owner of the leases that the embedding program grants. No user has this id.
pub(crate) const PROGRAM: u64 = 0;

/// What a caller wants to do.
#[derive(Clone, Copy, Debug)]
pub enum Need<'a> {
    /// Something that every user may do.
    Identity,
    /// Something that only the role `root` allows.
    Root,
    Read(&'a KeyRange),
    /// To get the pairs in the answer to a transaction.
    Answer(&'a Plan),
    Run(&'a Command),
    RenewLease(LeaseId),
    /// To learn which keys a lease has.
    ReadLease(LeaseId),
}

/// The parts of the state that the rules depend on.
pub(crate) trait Facts {
    fn leases(&self) -> &Leases;

    /// Returns the first key of a lease that is not below `from`.
    fn next_key_of(&self, lease: LeaseId, from: &[u8]) -> Option<Bytes>;
}

/// Checks that `caller` may do what it needs to.
pub(crate) fn check(facts: &impl Facts, caller: &Caller, need: Need) -> Result<(), Denial> {
    let auth = &*facts.leases().auth;
    let Some(user) = auth.restricted(caller)? else { return Ok(()) };
    let rights = Rights { facts, auth, caller, user };
    match need {
        Need::Identity => Ok(()),
        Need::Root => Err(Denial::NotRoot),
        Need::Read(keys) => rights.keys(Action::Read, keys),
        Need::Answer(plan) => plan.txn().try_for_each_part(&mut |part| rights.reads(part)),
        Need::Run(command) => rights.command(command),
        Need::RenewLease(lease) => rights.lease(Action::Write, lease),
        Need::ReadLease(lease) => rights.lease(Action::Read, lease),
    }
}

/// Checks that `caller` may get the responses that a session stores, and add to them.
pub(crate) fn check_session(leases: &Leases, caller: &Caller, session: LeaseId) -> Result<(), Rejection> {
    let Some(user) = leases.auth.identify(caller)? else { return Ok(()) };
    match leases.owner(session) {
        Some(owner) if owner == user.id => Ok(()),
        Some(_) => Err(Denial::Lease(session).into()),
        // Anyone may have used a session from before authentication was enabled. Its client opens a new one.
        None => Err(Rejection::SessionExpired(session)),
    }
}

impl Auth {
    /// Fails unless the caller is some user.
    pub fn check_identity(&self, caller: &Caller) -> Result<(), Error> {
        Ok(self.identify(caller).map(drop)?)
    }

    /// Fails unless the caller may do everything.
    pub fn check_root(&self, caller: &Caller) -> Result<(), Error> {
        self.check_root_or(caller, |_| false)
    }

    /// Fails unless the caller is root or the user `name`.
    pub fn check_sees_user(&self, caller: &Caller, name: &str) -> Result<(), Error> {
        self.check_root_or(caller, |_| caller.name() == Some(name))
    }

    /// Fails unless the caller is root or has the role `name`.
    pub fn check_sees_role(&self, caller: &Caller, name: &str) -> Result<(), Error> {
        self.check_root_or(caller, |user| user.roles.contains(name))
    }

    fn check_root_or(&self, caller: &Caller, may: impl FnOnce(&UserRecord) -> bool) -> Result<(), Error> {
        if self.restricted(caller)?.is_none_or(may) { Ok(()) } else { Err(Denial::NotRoot.into()) }
    }

    /// Returns the owner to record for a lease that `caller` grants.
    pub(crate) fn owner_for(&self, caller: &Caller) -> Option<u64> {
        match caller {
            Caller::Trusted => self.is_enabled.then_some(PROGRAM),
            _ => Some(self.user(caller.name()?)?.id),
        }
    }

    /// Returns the caller's user, or `None` if the caller needs none.
    fn identify(&self, caller: &Caller) -> Result<Option<&UserRecord>, Denial> {
        let identity = match caller {
            _ if !self.is_enabled => return Ok(None),
            Caller::Trusted => return Ok(None),
            Caller::Nobody => return Err(Denial::NoCredentials),
            Caller::BadToken => return Err(Denial::InvalidToken),
            Caller::User(identity) => identity,
        };
        let user = self.user(&identity.name);
        let found = match identity.password_version {
            Some(version) => user.filter(|user| user.password_version == version).ok_or(Denial::InvalidToken),
            None => user.ok_or(Denial::UnknownUser),
        };
        found.map(Some)
    }

    /// Returns the caller's user, or `None` if the caller may do everything.
    fn restricted(&self, caller: &Caller) -> Result<Option<&UserRecord>, Denial> {
        Ok(self.identify(caller)?.filter(|user| !user.roles.contains(ROOT)))
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Read,
    Write,
}

/// What a user without the role `root` may do.
struct Rights<'a, F> {
    facts: &'a F,
    auth: &'a Auth,
    caller: &'a Caller,
    user: &'a UserRecord,
}

impl<F: Facts> Rights<'_, F> {
    fn command(&self, command: &Command) -> Result<(), Denial> {
        command.guards.iter().try_for_each(|guard| self.key(Action::Read, &guard.owner_key))?;
        match &command.op {
            Operation::Put(_) | Operation::Delete(_) | Operation::Txn(_) | Operation::EtcdTxn(_) => {
                self.parts(&command.op)
            }
            Operation::Claim(claim) => {
                self.key(Action::Write, &claim.call.key).and_then(|()| self.parts(&command.op))
            }
            Operation::Revoke(lease) => self.lease(Action::Write, *lease),
            Operation::Grant(_) | Operation::Marker => Ok(()),
            Operation::Auth(update) if self.sets_own_password(update) => Ok(()),
            Operation::Auth(_)
            | Operation::Compact(_)
            | Operation::Expire(_)
            | Operation::Import(_)
            | Operation::LeaseProgress(_)
            | Operation::SetAlarm(_)
            | Operation::Time { .. }
            | Operation::Withdraw(_) => Err(Denial::NotRoot),
        }
    }

    /// A user without a password is meant to need a certificate, and must not get around that.
    fn sets_own_password(&self, update: &AuthUpdate) -> bool {
        let is_own =
            matches!(update, AuthUpdate::SetPassword { user, .. } if self.caller.name() == Some(user));
        is_own && self.user.password_hash.is_some()
    }

    fn parts(&self, op: &Operation) -> Result<(), Denial> {
        op.try_for_each_part(&mut |part| match part {
            Part::Put(put) => {
                self.key(Action::Write, &put.key)?;
                self.reads(part)?;
                if put.lease == 0 { Ok(()) } else { self.lease(Action::Write, put.lease) }
            }
            Part::Delete(delete) => {
                self.keys(Action::Write, &delete.keys)?;
                self.reads(part)
            }
            Part::Compare(_) | Part::Range(_) => self.reads(part),
        })
    }

    /// Checks only what a part reads.
    fn reads(&self, part: Part) -> Result<(), Denial> {
        match part {
            Part::Compare(compare) => self.keys(Action::Read, &compare.keys),
            Part::Put(put) if put.prev_kv => self.key(Action::Read, &put.key),
            Part::Delete(delete) if delete.prev_kv => self.keys(Action::Read, &delete.keys),
            Part::Put(_) | Part::Delete(_) => Ok(()),
            Part::Range(range) => self.keys(Action::Read, &range.keys),
        }
    }

    fn key(&self, action: Action, key: &[u8]) -> Result<(), Denial> {
        self.around(action, key).map(drop).ok_or_else(|| Denial::key(action == Action::Write, key))
    }

    /// Checks a range, which the permissions of several roles may cover together.
    fn keys(&self, action: Action, keys: &KeyRange) -> Result<(), Denial> {
        let mut next = Ord::max(&keys.start[..], LOWEST_KEY);
        while keys.contains(next) {
            let allowed =
                self.around(action, next).ok_or_else(|| Denial::keys(action == Action::Write, keys))?;
            let Some(end) = &allowed.end else { break };
            next = end;
        }
        Ok(())
    }

    /// Checks a lease. It takes one step per permission, however many keys the lease has.
    fn lease(&self, action: Action, lease: LeaseId) -> Result<(), Denial> {
        let leases = self.facts.leases();
        let mut next = self.facts.next_key_of(lease, LOWEST_KEY);
        let is_private = next.is_none() || leases.get(lease).is_some_and(|record| record.session);
        if is_private && leases.owner(lease).is_some_and(|owner| owner != self.user.id) {
            return Err(Denial::Lease(lease));
        }
        while let Some(key) = next {
            let allowed = self.around(action, &key).ok_or(Denial::Lease(lease))?;
            next = allowed.end.as_ref().and_then(|end| self.facts.next_key_of(lease, end));
        }
        Ok(())
    }

    /// Returns a range that contains `key`, and in which one of the user's roles allows the action.
    fn around(&self, action: Action, key: &[u8]) -> Option<&KeyRange> {
        let mut roles = self.user.roles.iter().filter_map(|name| self.auth.roles.get(name));
        roles.find_map(|role| {
            if action == Action::Write { &role.writable } else { &role.readable }.around(key)
        })
    }
}
