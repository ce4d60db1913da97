//! [`AuthApi`] over gRPC.

use std::future::Future;

use quorate_types::{AuthChange, AuthStatus, CallOptions, Error, Role, Route, User, WriteAnswer};
use tonic::{Request, Response, Status, transport::Channel};

use crate::{
    Client,
    api::{AsyncResult, AuthApi},
    call::{boxed, retry::Kind},
    connection::{pipeline::Transport, services},
    pb::{
        convert::{self, answer},
        v1::{self, auth_change_request::Change, auth_client::AuthClient},
    },
};

impl AuthApi for Client {
    fn change_auth(&self, change: AuthChange, options: CallOptions) -> impl AsyncResult<()> {
        boxed(async move {
            let encoded = Change::try_from(change.clone())?;
            let request =
                |write_options| v1::AuthChangeRequest { change: Some(encoded.clone()), write_options };
            let send =
                |to: Transport, request| async move { services::auth(to.channel).change(request).await };
            self.write(options, request, send, changed).await?;
            if let AuthChange::SetPassword { user, password } = &change {
                self.inner.tokens.learn_password(user, password);
            }
            Ok(())
        })
    }

    fn auth_status(&self, options: CallOptions) -> impl AsyncResult<AuthStatus> {
        boxed(async move {
            let send = |mut auth: Service, request| async move { auth.status(request).await };
            let status = self.read_auth(v1::AuthStatusRequest {}, options, send, |all| &all.header).await?;
            let user = Some(status.user).filter(|user| !user.is_empty());
            Ok(AuthStatus::new(status.enabled, status.auth_revision, user))
        })
    }

    fn user(&self, name: &str, options: CallOptions) -> impl AsyncResult<User> {
        let name = name.to_owned();
        boxed(async move {
            let send = |mut auth: Service, request| async move { auth.get_user(request).await };
            let request = v1::GetUserRequest { user: name.clone() };
            let user = self.read_auth(request, options, send, |all| &all.header).await?;
            Ok(User::new(name, user.roles, user.has_password))
        })
    }

    fn users(&self, options: CallOptions) -> impl AsyncResult<Vec<String>> {
        boxed(async move {
            let send = |mut auth: Service, request| async move { auth.list_users(request).await };
            Ok(self.read_auth(v1::ListUsersRequest {}, options, send, |all| &all.header).await?.users)
        })
    }

    fn role(&self, name: &str, options: CallOptions) -> impl AsyncResult<Role> {
        let name = name.to_owned();
        boxed(async move {
            let send = |mut auth: Service, request| async move { auth.get_role(request).await };
            let request = v1::GetRoleRequest { role: name.clone() };
            let role = self.read_auth(request, options, send, |all| &all.header).await?;
            let permissions = convert::all(role.permissions).map_err(unreadable)?;
            Ok(Role::new(name, permissions))
        })
    }

    fn roles(&self, options: CallOptions) -> impl AsyncResult<Vec<String>> {
        boxed(async move {
            let send = |mut auth: Service, request| async move { auth.list_roles(request).await };
            Ok(self.read_auth(v1::ListRolesRequest {}, options, send, |all| &all.header).await?.roles)
        })
    }
}

type Service = AuthClient<Channel>;

impl Client {
    /// Sends a read to any member, and checks that the answer comes from the client's cluster.
    async fn read_auth<M: Clone, A, F>(
        &self,
        request: M,
        options: CallOptions,
        send: impl Fn(Service, Request<M>) -> F,
        header: fn(&A) -> &Option<v1::Header>,
    ) -> Result<A, Error>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let plan = self.plan(Kind::Read, Route::Any, options)?;
        let send = |to: Transport, request| send(services::auth(to.channel), request);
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
