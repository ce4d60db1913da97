//! [`AuthApi`] over gRPC.

use std::{collections::BTreeMap, future::Future};

use quorate_common::pb::{
    convert::{self, answer},
    metadata::PASSWORD,
};
use quorate_types::{
    AuthChange, AuthStatus, CallOptions, Error, LeaseId, LeaseOwner, Role, Route, Secret, User, WriteAnswer,
};
use tonic::{Request, Response, Status, metadata::MetadataValue, transport::Channel};

use crate::{
    Client,
    api::{AsyncResult, AuthApi},
    call::{pace::Work, retry::Kind},
    connection::{pipeline::Transport, services},
    pb::v1::{self, auth_admin_client::AuthAdminClient, auth_change_request::Change},
};

impl AuthApi for Client {
    fn change_auth(&self, change: AuthChange, options: CallOptions) -> impl AsyncResult<()> {
        self.in_task(move |client| async move {
            match &change {
                AuthChange::DeclareUser { user, password } => {
                    client.declare_user(user, password.as_ref(), options).await?
                }
                AuthChange::RotateSigningKey => client.rotate_signing_key(options).await?,
                _ => client.send_change(&change, options).await?,
            }
            if let AuthChange::SetPassword { user, password }
            | AuthChange::DeclareUser { user, password: Some(password) } = &change
            {
                client.inner.tokens.learn_password(user, password);
            }
            Ok(())
        })
    }

    fn auth_status(&self, options: CallOptions) -> impl AsyncResult<AuthStatus> {
        self.in_task(move |client| async move {
            let send = |channel, request| async move { services::auth(channel).status(request).await };
            let status = client.read_auth(v1::AuthStatusRequest {}, options, send, |all| &all.header).await?;
            let user = Some(status.user).filter(|user| !user.is_empty());
            Ok(AuthStatus::new(status.enabled, status.auth_revision, user))
        })
    }

    fn user(&self, name: &str, options: CallOptions) -> impl AsyncResult<User> {
        let name = name.to_owned();
        self.in_task(move |client| async move {
            let send = |channel, request| async move { services::auth(channel).get_user(request).await };
            let request = v1::GetUserRequest { user: name.clone() };
            let user = client.read_auth(request, options, send, |all| &all.header).await?;
            Ok(User::new(name, user.roles, user.has_password))
        })
    }

    fn users(&self, options: CallOptions) -> impl AsyncResult<Vec<String>> {
        self.in_task(move |client| async move {
            let send = |channel, request| async move { services::auth(channel).list_users(request).await };
            Ok(client.read_auth(v1::ListUsersRequest {}, options, send, |all| &all.header).await?.users)
        })
    }

    fn role(&self, name: &str, options: CallOptions) -> impl AsyncResult<Role> {
        let name = name.to_owned();
        self.in_task(move |client| async move {
            let send = |channel, request| async move { services::auth(channel).get_role(request).await };
            let request = v1::GetRoleRequest { role: name.clone() };
            let role = client.read_auth(request, options, send, |all| &all.header).await?;
            let permissions = convert::all(role.permissions).map_err(unreadable)?;
            Ok(Role::new(name, permissions))
        })
    }

    fn roles(&self, options: CallOptions) -> impl AsyncResult<Vec<String>> {
        self.in_task(move |client| async move {
            let send = |channel, request| async move { services::auth(channel).list_roles(request).await };
            Ok(client.read_auth(v1::ListRolesRequest {}, options, send, |all| &all.header).await?.roles)
        })
    }
}

impl Client {
    /// Says which user has granted each lease or opened each session. Leases that no user has granted are left out.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// for (lease, owner) in client.lease_owners(Default::default()).await? {
    ///     println!("{lease}: {owner:?}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `PermissionDenied` without the role `root`; the errors of a linearizable read.
    pub fn lease_owners(&self, options: CallOptions) -> impl AsyncResult<BTreeMap<LeaseId, LeaseOwner>> {
        self.in_task(move |client| async move {
            let send = |channel, request| async move {
                AuthAdminClient::new(channel).list_lease_owners(request).await
            };
            let owner =
                |name: String| if name.is_empty() { LeaseOwner::DeletedUser } else { LeaseOwner::User(name) };
            let (mut owners, mut next_after) = (BTreeMap::new(), Some(0));
            while let Some(after) = next_after {
                let request = v1::ListLeaseOwnersRequest { after };
                let page = client.read_auth(request, options.clone(), send, |all| &all.header).await?;
                owners.extend(page.owners.into_iter().map(|(lease, name)| (lease, owner(name))));
                next_after = page.next_after;
            }
            Ok(owners)
        })
    }

    /// Sends `Auth.Change`. A change of the client's own password carries the present one as proof.
    async fn send_change(&self, change: &AuthChange, options: CallOptions) -> Result<(), Error> {
        let encoded = Change::try_from(change.clone())?;
        let request = v1::AuthChangeRequest { change: Some(encoded), write_options: None };
        let send = |to: Transport, mut request: Request<_>| async move {
            if let AuthChange::SetPassword { user, .. } = change
                && let Some(present) = self.inner.tokens.password_of(user)
            {
                let mut proof = MetadataValue::from_bytes(present.expose().as_bytes());
                proof.set_sensitive(true);
                request.metadata_mut().insert_bin(PASSWORD, proof);
            }
            services::auth(to.channel).change(request).await
        };
        self.write(options, &request, send, changed).await.map(drop)
    }

    async fn declare_user(
        &self,
        user: &str,
        password: Option<&Secret>,
        options: CallOptions,
    ) -> Result<(), Error> {
        let user = v1::UserPassword { user: user.into(), password: password.map(|it| it.expose().into()) };
        let request = v1::DeclareUserRequest { user: Some(user), write_options: None };
        let send = |to: Transport, request| async move {
            AuthAdminClient::new(to.channel).declare_user(request).await
        };
        self.write(options, &request, send, changed).await.map(drop)
    }

    async fn rotate_signing_key(&self, options: CallOptions) -> Result<(), Error> {
        let request = v1::RotateSigningKeyRequest { write_options: None };
        let send = |to: Transport, request| async move {
            AuthAdminClient::new(to.channel).rotate_signing_key(request).await
        };
        self.write(options, &request, send, changed).await.map(drop)
    }

    /// Sends a read to any member, and checks that the answer comes from the client's cluster.
    async fn read_auth<M: prost::Message + Clone, A: Send + 'static, F>(
        &self,
        request: M,
        options: CallOptions,
        send: impl Fn(Channel, Request<M>) -> F + Sync,
        header: fn(&A) -> &Option<v1::Header>,
    ) -> Result<A, Error>
    where
        F: Future<Output = Result<Response<A>, Status>> + Send,
    {
        let plan = self.plan(Kind::Read, Route::Any, options)?.doing(Work::Scan);
        let send = |to: Transport, request| send(to.channel, request);
        let answered = self.call(&plan, || request.clone(), send).await?;
        let header = answer::header(header(&answered.message).clone()).map_err(unreadable)?;
        self.learn_term(&answered.endpoint, &header)?;
        Ok(answered.message)
    }
}

fn changed(response: v1::AuthChangeResponse) -> Result<WriteAnswer<()>, Error> {
    let header = answer::header(response.header).map_err(|error| Error::UnknownOutcome(error.to_string()))?;
    Ok(WriteAnswer { header, result: (), write: Default::default() })
}

fn unreadable(error: Error) -> Error {
    Error::Protocol(error.to_string())
}
