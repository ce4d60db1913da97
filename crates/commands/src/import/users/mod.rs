//! Carries etcd's users and roles over. etcd's API reveals no password, not even its hash, so users arrive without
//! one, and a password that is set in Quorate is never touched.
//!
//! Users cannot be watched, so they are read again at an interval. Only what has changed in etcd is written again.
//! The [`records`] tell which users and roles came from etcd, in any run.
//!
//! The user that runs the import is never deleted and loses no role, or the import would lock itself out.

mod directory;
mod records;

use std::{collections::BTreeSet, time::Duration};

use quorate_client::{Client, api::AuthApi};
use quorate_types::{AuthChange, CallOptions, ClusterId, Error, Permission, ROOT, Refusal};
use tokio::time::sleep;

use self::{directory::Directory, records::Records};
use super::{Stop, source::SourceCluster};
use crate::{Failure, GlobalArgs, note, output};

const INTERVAL: Duration = Duration::from_secs(5);

/// The number of users that the note about passwords names.
const NAMES_MAX: usize = 10;

pub struct Users<'a> {
    source: &'a SourceCluster,
    /// A client without a session, which could take the id of one of etcd's leases.
    target: Client,
    cluster: ClusterId,
    /// The user as whom the import acts in Quorate.
    own_user: Option<String>,
    /// What etcd had when it was last copied. `None` until a copy is complete, because it may be interrupted.
    copied: Option<Directory>,
}

impl<'a> Users<'a> {
    /// Copies the users and roles. Returns `None`, after a note, if etcd does not list them.
    pub async fn start(
        source: &'a SourceCluster,
        global: &GlobalArgs,
        cluster: ClusterId,
    ) -> Result<Option<Users<'a>>, Failure> {
        let target = global.client()?.sessions(false).build()?;
        let own_user = own_user(&target, global).await?;
        let mut users = Users { source, target, cluster, own_user, copied: None };
        match Directory::read(source).await {
            Ok(directory) => users.copy(directory).await?,
            Err(Stop::Failed(failure)) => {
                note(format_args!("users and roles are not copied: {}", failure.message));
                return Ok(None);
            }
            Err(stop) => return Err(stop.into()),
        }
        Ok(Some(users))
    }

    /// Follows etcd's changes until Quorate refuses one.
    pub async fn follow(&mut self) -> Failure {
        loop {
            sleep(INTERVAL).await;
            // The import of the keys reports an outage.
            if let Ok(directory) = Directory::read(self.source).await
                && let Err(error) = self.copy(directory).await
            {
                return error.into();
            }
        }
    }

    /// Copies what has changed since the last look.
    pub async fn finish(&mut self) -> Result<(), Failure> {
        let directory = Directory::read(self.source).await?;
        Ok(self.copy(directory).await?)
    }

    async fn copy(&mut self, etcd: Directory) -> Result<(), Error> {
        if self.copied.as_ref() == Some(&etcd) {
            return Ok(());
        }
        let copied = self.copied.take().unwrap_or_default();
        let users = Records::load(&self.target, self.cluster, "user").await?;
        let roles = Records::load(&self.target, self.cluster, "role").await?;
        self.remove_users(&users, &etcd).await?;
        self.remove_roles(&roles, &etcd).await?;
        for (role, permissions) in
            etcd.roles.iter().filter(|(name, now)| copied.roles.get(*name) != Some(now))
        {
            roles.record(role, self.has_role(role).await?).await?;
            self.copy_role(role, permissions).await?;
        }
        let mut without_password = Vec::new();
        for (user, roles) in etcd.users.iter().filter(|(name, now)| copied.users.get(*name) != Some(now)) {
            users.record(user, self.has_user(user).await?).await?;
            if !self.copy_user(user, roles).await? {
                without_password.push(output::bytes(user.as_bytes()));
            }
        }
        if etcd != copied {
            note(format_args!("copied {} users and {} roles", etcd.users.len(), etcd.roles.len()));
        }
        explain_passwords(&without_password);
        self.copied = Some(etcd);
        Ok(())
    }

    fn is_own(&self, user: &str) -> bool {
        self.own_user.as_deref() == Some(user)
    }

    async fn has_user(&self, user: &str) -> Result<bool, Error> {
        exists(self.target.user(user, CallOptions::default()).await, Refusal::UserNotFound)
    }

    async fn has_role(&self, role: &str) -> Result<bool, Error> {
        exists(self.target.role(role, CallOptions::default()).await, Refusal::RoleNotFound)
    }

    async fn copy_role(&self, role: &str, wanted: &[Permission]) -> Result<(), Error> {
        self.change(AuthChange::AddRole { role: role.into() }, Refusal::RoleExists).await?;
        let present = self.target.role(role, CallOptions::default()).await?.permissions;
        for Permission { keys, .. } in
            present.iter().filter(|it| wanted.iter().all(|other| other.keys != it.keys))
        {
            let revoke = AuthChange::RevokePermission { role: role.into(), keys: keys.clone() };
            self.change(revoke, Refusal::PermissionNotGranted).await?;
        }
        for permission in wanted.iter().filter(|it| !present.contains(it)).cloned() {
            // Older versions of etcd accept a range without keys, which allows nothing.
            let grant = AuthChange::GrantPermission { role: role.into(), permission };
            self.change(grant, Refusal::EmptyPermission).await?;
        }
        Ok(())
    }

    /// Returns whether the user has a password in Quorate.
    async fn copy_user(&self, user: &str, wanted: &BTreeSet<String>) -> Result<bool, Error> {
        self.change(AuthChange::AddUser { user: user.into(), password: None }, Refusal::UserExists).await?;
        let present = self.target.user(user, CallOptions::default()).await?;
        for role in present
            .roles
            .iter()
            .filter(|role| !wanted.contains(*role) && (user, role.as_str()) != (ROOT, ROOT))
        {
            if self.is_own(user) {
                let [user, role] = [user, role].map(|name| output::bytes(name.as_bytes()));
                note(format_args!(
                    "the user {user} keeps the role {role}, unlike in etcd, because it runs the import"
                ));
                continue;
            }
            let revoke = AuthChange::RevokeRole { user: user.into(), role: role.clone() };
            self.change(revoke, Refusal::RoleNotGranted).await?;
        }
        for role in wanted.iter().filter(|role| !present.roles.contains(role)) {
            let grant = AuthChange::GrantRole { user: user.into(), role: role.clone() };
            self.target.change_auth(grant, CallOptions::default()).await?;
        }
        Ok(present.has_password)
    }

    /// Deletes the imported users that etcd no longer has. Root, and a user that Quorate had before, only lose their
    /// roles.
    async fn remove_users(&self, records: &Records<'_>, etcd: &Directory) -> Result<(), Error> {
        for (user, is_added) in records.missing_from(&etcd.users) {
            if self.is_own(user) {
                // The record stays too, so that a run by another user completes the deletion.
                let user = output::bytes(user.as_bytes());
                note(format_args!("etcd has deleted the user {user}. It stays, because it runs the import"));
                continue;
            }

            if is_added && user != ROOT {
                self.change(AuthChange::DeleteUser { user: user.into() }, Refusal::UserNotFound).await?;
            } else if self.has_user(user).await? {
                self.copy_user(user, &BTreeSet::new()).await?;
                explain_kept("user", user);
            }
            records.forget(user).await?;
        }
        Ok(())
    }

    /// Deletes the imported roles that etcd no longer has. Root, and a role that Quorate had before, only lose their
    /// permissions.
    async fn remove_roles(&self, records: &Records<'_>, etcd: &Directory) -> Result<(), Error> {
        for (role, is_added) in records.missing_from(&etcd.roles) {
            if is_added && role != ROOT {
                self.change(AuthChange::DeleteRole { role: role.into() }, Refusal::RoleNotFound).await?;
            } else if self.has_role(role).await? {
                self.copy_role(role, &[]).await?;
                explain_kept("role", role);
            }
            records.forget(role).await?;
        }
        Ok(())
    }

    /// Makes a change. The refusal `needless` means that there is nothing to do.
    async fn change(&self, change: AuthChange, needless: Refusal) -> Result<(), Error> {
        match self.target.change_auth(change, CallOptions::default()).await {
            Err(error) if error.refusal() == Some(needless) => Ok(()),
            changed => changed,
        }
    }
}

/// Returns the user as whom `target` acts, or will act once authentication is enabled.
async fn own_user(target: &Client, global: &GlobalArgs) -> Result<Option<String>, Error> {
    let identified = target.auth_status(CallOptions::default()).await?.user;
    let with_password = global.credentials()?.and_then(|given| Some(given.as_password()?.0.to_owned()));
    Ok(identified.or(with_password).or_else(|| global.tls()?.user()))
}

/// Returns whether a read has found its user or role.
fn exists<T>(read: Result<T, Error>, not_found: Refusal) -> Result<bool, Error> {
    match read {
        Err(error) if error.refusal() == Some(not_found) => Ok(false),
        read => read.map(|_| true),
    }
}

fn explain_kept(kind: &str, name: &str) {
    if name != ROOT {
        let name = output::bytes(name.as_bytes());
        note(format_args!(
            "etcd has deleted the {kind} {name}. It stays without its rights, because it was made in Quorate"
        ));
    }
}

fn explain_passwords(users: &[String]) {
    if users.is_empty() {
        return;
    }
    let more = if users.len() > NAMES_MAX { ", …" } else { "" };
    note(format_args!(
        "etcd does not reveal passwords, so these users have none in Quorate: {}{more}. Set each with `quorate user \
         passwd NAME`, unless a certificate names the user",
        users[..users.len().min(NAMES_MAX)].join(", ")
    ));
}
