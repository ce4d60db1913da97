//! Decides who may set a password, and turns new passwords into hashes.

use quorate_store::state::{AuthUpdate, Caller, Need, UserRecord};
use quorate_types::{Error, ROOT, Refusal, Secret};

use crate::{
    Node,
    call::Call,
    login::{Lane, Login, LoginOrigin},
};

/// The work on passwords that one call needs.
pub(super) struct Passwords<'a> {
    pub node: &'a Node,
    pub call: &'a Call,
    pub source: LoginOrigin,
}

impl Passwords<'_> {
    pub async fn add_user(&self, user: String, password: Option<Secret>) -> Result<AuthUpdate, Error> {
        // A hash is expensive, so a caller who may not make the change does not get one.
        self.node.authorize(Need::Root, self.call.deadline).await?;
        Ok(AuthUpdate::AddUser { user, password_hash: self.hash(password).await? })
    }

    /// `present` is the caller's proof that it knows the password that it replaces.
    pub async fn set(&self, user: String, new: Secret, present: Option<Secret>) -> Result<AuthUpdate, Error> {
        self.node.inner.reads.catch_up_with_leader(self.call).await?;
        match (self.node.check(Need::Root), self.node.caller()) {
            (Err(_), Caller::User(identity)) if identity.name == user => {
                self.node.check(Need::Identity)?;
                // A token must not gain access that outlasts it. A certificate already has such access.
                if identity.password_version.is_some() {
                    self.check_present(&user, present).await?;
                }
            }
            (is_root, _) => is_root?,
        }
        Ok(AuthUpdate::SetPassword { user, password_hash: self.hash(Some(new)).await? })
    }

    /// Returns the update after which `user` exists and has `password`, or `None` if that is the case already.
    pub async fn declare(&self, user: String, password: Option<Secret>) -> Result<Option<AuthUpdate>, Error> {
        self.node.inner.reads.catch_up_with_leader(self.call).await?;
        self.node.check(Need::Root)?;
        let auth = self.node.auth();
        let Some(record) = auth.user(&user) else { return self.add_user(user, password).await.map(Some) };
        let is_same = match (password.clone(), record.password_hash.clone()) {
            (Some(password), Some(hash)) => {
                self.node.logins().matches(password, hash, self.lane(), self.call.deadline).await?
            }
            (password, hash) => password.is_none() && hash.is_none(),
        };
        if is_same {
            return Ok(None);
        }
        if password.is_none() && auth.is_enabled() {
            self.check_root_can_log_in(Some(&user))?;
        }
        Ok(Some(AuthUpdate::SetPassword { user, password_hash: self.hash(password).await? }))
    }

    pub async fn enable(&self) -> Result<AuthUpdate, Error> {
        self.node.inner.reads.catch_up_with_leader(self.call).await?;
        let auth = self.node.auth();
        // The state machine has its own errors for a missing user or role.
        if !auth.is_enabled() && auth.user(ROOT).is_some_and(|root| root.roles.contains(ROOT)) {
            self.check_root_can_log_in(None)?;
        }
        Ok(AuthUpdate::Enable)
    }

    /// Fails if `user` is the last administrator who can log in. The state machine protects the user `root` itself.
    pub async fn check_dispensable(&self, user: &str) -> Result<(), Error> {
        self.node.inner.reads.catch_up_with_leader(self.call).await?;
        let is_at_risk = user != ROOT && self.node.is_auth_enabled() && self.node.check(Need::Root).is_ok();
        if is_at_risk { self.check_root_can_log_in(Some(user)) } else { Ok(()) }
    }

    /// Fails if no client could act as root, apart from the user `except`.
    fn check_root_can_log_in(&self, except: Option<&str>) -> Result<(), Error> {
        let can_log_in = |(name, user): (&String, &UserRecord)| {
            user.roles.contains(ROOT) && user.password_hash.is_some() && except != Some(name)
        };
        if self.node.requires_certificate()
            || *self.node.caller() == Caller::Trusted
            || self.node.auth().users().any(can_log_in)
        {
            return Ok(());
        }
        let why = "no user with the role root would have a password, and this member accepts no client certificates, \
                   so no administrator could log in: give root a password";
        Err(Error::Invalid(why.to_owned()))
    }

    async fn check_present(&self, user: &str, present: Option<Secret>) -> Result<(), Error> {
        let why = "a token alone cannot set a password: log in with the present password, or ask root";
        let password = present.ok_or_else(|| Refusal::PermissionDenied.because(why))?;
        let auth = self.node.auth();
        let stored_hash = auth.user(user).and_then(|user| user.password_hash.as_deref());
        let login =
            Login { user, password: &password, stored_hash, source: self.source, is_identified: true };
        self.node.logins().verify(login, self.call.deadline).await.map_err(|error| match error.refusal() {
            Some(_) => Refusal::PermissionDenied.because("the present password is wrong"),
            None => error,
        })
    }

    async fn hash(&self, password: Option<Secret>) -> Result<Option<String>, Error> {
        let Some(password) = password else { return Ok(None) };
        self.node.logins().hash(password, self.lane(), self.call.deadline).await.map(Some)
    }

    fn lane(&self) -> Lane {
        self.node.logins().lane(self.node.caller().name().unwrap_or_default(), self.source)
    }
}
