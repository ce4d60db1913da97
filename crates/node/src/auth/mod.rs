//! Users and roles on a member. The rules are in the state machine ([`quorate_store::state::Need`]).
//!
//! A [`Node`] handle acts for one [`Caller`]. Its writes carry the caller into the log, and are judged when they
//! are applied. Its reads are judged here: [`Node::authorize`] before the work, and [`Node::check`] after each
//! part of the data is read.
//!
//! `log_in` issues tokens, `token` identifies callers, `admin` changes and lists users and roles, and `passwords` decides who may set a password.
//! `peer_ports` checks that no peer port bypasses all this. `upkeep` and `root_reset` run in the background.

mod admin;
mod log_in;
mod passwords;
mod peer_ports;
pub mod root_reset;
mod token;
pub mod upkeep;

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_raft::format::ROTATION_FORMAT;
use quorate_store::state::{Auth, AuthUpdate, Caller, Need, Operation, Outcome, UserRecord};
use quorate_types::{CallOptions, Consistency, Error, Header, Refusal, WriteAnswer};
use tokio::time::Instant;

pub use self::token::{Expiry, TokenInUse, Tokens};
use super::{Node, call::Call};

impl Node {
    /// The sender of the requests that are made through this handle.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    pub fn is_auth_enabled(&self) -> bool {
        self.inner.state.is_auth_enabled()
    }

    /// The users and roles, as far as this member has applied the log.
    pub fn auth(&self) -> Arc<Auth> {
        self.inner.state.auth()
    }

    /// Reads the users and roles linearizably. It does not check who asks.
    pub fn read_auth(&self, options: CallOptions) -> BoxFuture<'_, Result<(Header, Arc<Auth>), Error>> {
        Box::pin(async move {
            let call = self.enter(options).await?;
            self.admit_and_prove(Consistency::default(), &mut call.clone()).await?;
            Ok((self.header(&call.request_id), self.auth()))
        })
    }

    /// Changes the users, the roles or the switch.
    pub(crate) async fn update_auth(
        &self,
        update: AuthUpdate,
        options: CallOptions,
    ) -> Result<WriteAnswer<()>, Error> {
        let op = Operation::Auth(Box::new(update));
        self.write(op, options, |outcome| (outcome == Outcome::Marker).then_some(())).await
    }

    /// Whether the caller's user has been deleted, and its locks have ended with it.
    pub fn is_caller_deleted(&self) -> bool {
        let Caller::User(identity) = &self.caller else { return false };
        // A user of the same name that is newer than the token has replaced the token's user.
        let is_newer = |user: &UserRecord| identity.password_version.is_some_and(|version| version < user.id);
        self.inner.members.log_format() >= ROTATION_FORMAT
            && self.auth().user(&identity.name).is_none_or(is_newer)
    }

    /// Checks that this member's present state allows the caller what it needs.
    pub fn check(&self, need: Need) -> Result<(), Error> {
        self.check_for(&self.caller, need)
    }

    /// Like [`Node::check`], for any caller.
    pub fn check_for(&self, caller: &Caller, need: Need) -> Result<(), Error> {
        Ok(self.inner.state.check(caller, need)?)
    }

    /// Like [`Node::check`], but refuses only once this member has caught up: the permission may have been
    /// granted a moment ago, through another member.
    pub async fn authorize(&self, need: Need<'_>, deadline: Instant) -> Result<(), Error> {
        let Err(refusal) = self.check(need) else { return Ok(()) };
        Box::pin(self.reconsider(refusal, deadline)).await?;
        self.check(need)
    }

    /// Catches up with the leader, so that a refusal can be decided again. If that is impossible, the caller is
    /// told to try elsewhere, unless it has no credentials at all.
    pub fn reconsider(&self, refusal: Error, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            // The users of a cluster that stands aside say nothing about the cluster that the caller wants.
            self.check_state()?;

            let call = Call { deadline, ..self.begin(CallOptions::default()) };
            let caught_up = match self.lacks_leader() {
                true => Err(Error::NoLeader),
                false => self.inner.reads.catch_up_with_leader(&call).await,
            };
            let is_anonymous = refusal.refusal() == Some(Refusal::NoCredentials);
            caught_up.map_err(|error| if is_anonymous { refusal } else { error })
        })
    }
}
