//! The administration of users and roles, for the embedding program and for both APIs.

use futures::future::BoxFuture;
use quorate_client::api::AuthApi;
use quorate_store::state::AuthUpdate;
use quorate_types::{
    AuthChange, AuthStatus, CallOptions, Error, Header, Permission, ROOT, Refusal, Role, Secret, User,
    error::printable,
};

use super::passwords::Passwords;
use crate::{Node, login::LoginOrigin};

impl AuthApi for Node {
    async fn change_auth(&self, change: AuthChange, options: CallOptions) -> Result<(), Error> {
        self.change_auth_from(change, None, LoginOrigin::default(), options).await.map(drop)
    }

    async fn auth_status(&self, options: CallOptions) -> Result<AuthStatus, Error> {
        let (_, auth) = self.read_auth(options).await?;
        match auth.check_identity(self.caller()) {
            Err(error) if error.refusal() == Some(Refusal::InvalidToken) => Err(error),
            identified => {
                let user = self.caller().name().filter(|_| auth.is_enabled() && identified.is_ok());
                Ok(AuthStatus::new(auth.is_enabled(), auth.revision(), user.map(str::to_owned)))
            }
        }
    }

    async fn user(&self, name: &str, options: CallOptions) -> Result<User, Error> {
        let (_, auth) = self.read_auth(options).await?;
        auth.check_sees_user(self.caller(), name)?;
        let user = auth.user(name).ok_or_else(|| Refusal::UserNotFound.because(quoted(name)))?;
        Ok(User::new(name, user.roles.iter().cloned().collect(), user.password_hash.is_some()))
    }

    async fn users(&self, options: CallOptions) -> Result<Vec<String>, Error> {
        let (_, auth) = self.read_auth(options).await?;
        auth.check_root(self.caller())?;
        Ok(auth.users().map(|(name, _)| name.clone()).collect())
    }

    async fn role(&self, name: &str, options: CallOptions) -> Result<Role, Error> {
        let (_, auth) = self.read_auth(options).await?;
        auth.check_sees_role(self.caller(), name)?;
        let permissions = auth.role(name).ok_or_else(|| Refusal::RoleNotFound.because(quoted(name)))?;
        Ok(Role::new(name, permissions.iter().cloned().map(Permission::normalized).collect()))
    }

    async fn roles(&self, options: CallOptions) -> Result<Vec<String>, Error> {
        let (_, auth) = self.read_auth(options).await?;
        auth.check_root(self.caller())?;
        Ok(auth.role_names().cloned().collect())
    }
}

impl Node {
    /// Makes a change. A user who sets its own password proves the present one with `present_password`.
    pub fn change_auth_from(
        &self,
        change: AuthChange,
        present_password: Option<Secret>,
        source: LoginOrigin,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<Header, Error>> {
        Box::pin(async move {
            let call = self.enter(options.clone()).await?;
            let passwords = Passwords { node: self, call: &call, source };
            let update = match change {
                AuthChange::Enable => {
                    // This catches up with the leader, so the check of the ports sees the current members.
                    let update = passwords.enable().await?;
                    self.check_peer_ports(&call).await?;
                    update
                }
                AuthChange::Disable => AuthUpdate::Disable,
                AuthChange::RotateSigningKey => AuthUpdate::RotateSigningKey(self.random_signing_key()),
                AuthChange::AddUser { user, password } => passwords.add_user(user, password).await?,
                AuthChange::SetPassword { user, password } => {
                    passwords.set(user, password, present_password).await?
                }
                AuthChange::DeclareUser { user, password } => {
                    match passwords.declare(user, password).await? {
                        Some(update) => update,
                        None => return Ok(self.header(&call.request_id)),
                    }
                }
                AuthChange::DeleteUser { user } => {
                    passwords.check_dispensable(&user).await?;
                    AuthUpdate::DeleteUser { user }
                }
                AuthChange::GrantRole { user, role } => AuthUpdate::GrantRole { user, role },
                AuthChange::RevokeRole { user, role } => {
                    if role == ROOT {
                        passwords.check_dispensable(&user).await?;
                    }
                    AuthUpdate::RevokeRole { user, role }
                }
                AuthChange::AddRole { role } => AuthUpdate::AddRole { role },
                AuthChange::DeleteRole { role } => AuthUpdate::DeleteRole { role },
                AuthChange::GrantPermission { role, permission } => {
                    AuthUpdate::GrantPermission { role, permission }
                }
                AuthChange::RevokePermission { role, keys } => AuthUpdate::RevokePermission { role, keys },
                _ => {
                    return Err(Error::Invalid(
                        "this member does not know that change: upgrade it".to_owned(),
                    ));
                }
            };
            call.check_time("the password to be hashed")?;
            let options =
                CallOptions { timeout: Some(call.left()), request_id: Some(call.request_id), ..options };
            let updated = self.update_auth(update.clone(), options).await;
            updated.map(|answer| answer.header).map_err(|error| explained(error, &update))
        })
    }
}

/// Adds the name or the remedy to a refusal of an update.
fn explained(error: Error, update: &AuthUpdate) -> Error {
    use AuthUpdate::{
        AddRole, AddUser, DeleteRole, DeleteUser, GrantPermission, GrantRole, RevokePermission, RevokeRole,
        SetPassword,
    };
    let Some(refusal) = error.refusal() else { return error };
    match (refusal, update) {
        (
            Refusal::UserExists | Refusal::UserNotFound,
            AddUser { user: name, .. }
            | DeleteUser { user: name }
            | SetPassword { user: name, .. }
            | GrantRole { user: name, .. }
            | RevokeRole { user: name, .. },
        )
        | (
            Refusal::RoleExists | Refusal::RoleNotFound | Refusal::RoleNotGranted,
            AddRole { role: name }
            | DeleteRole { role: name }
            | GrantRole { role: name, .. }
            | RevokeRole { role: name, .. }
            | GrantPermission { role: name, .. }
            | RevokePermission { role: name, .. },
        ) => refusal.because(quoted(name)),
        (Refusal::PermissionNotGranted, _) => refusal.because("name the range exactly as it was granted"),
        (Refusal::RootUserMissing, _) => refusal.because("add that user, and grant it the role root"),
        (Refusal::AuthDisabled, _) => refusal.because("there is no signing key to replace"),
        (Refusal::RootRoleMissing, _) => refusal.because("grant it first"),
        _ => error,
    }
}

fn quoted(name: &str) -> String {
    printable(name.as_bytes())
}
