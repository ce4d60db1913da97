//! `quorate.v1.Auth` and `quorate.v1.AuthAdmin`.

use quorate_client::api::AuthApi;
use quorate_common::pb::{convert, metadata::PASSWORD, v1};
use quorate_node::Expiry;
use quorate_types::{AuthChange, Error, LeaseOwner, Secret};
use tonic::Request;

use crate::{Handlers, Reply, context::RpcContext};

impl Handlers {
    fn header(&self, call: &RpcContext) -> Option<v1::Header> {
        Some(self.node.header(call.id()).into())
    }

    async fn login(&self, request: v1::LoginRequest, call: &RpcContext) -> Result<v1::LoginResponse, Error> {
        let (user, password) = (request.user, request.password.into());
        let (header, token) =
            self.node(call).log_in(&user, password, Expiry::Fixed, call.source(), call.options()?).await?;
        let ttl_ms = self.node.token_ttl_ms();
        Ok(v1::LoginResponse { header: Some(header.into()), token, ttl_ms })
    }

    async fn change_auth(
        &self,
        change: Result<AuthChange, Error>,
        present_password: Option<Secret>,
        write_options: Option<v1::WriteOptions>,
        call: &RpcContext,
    ) -> Result<v1::AuthChangeResponse, Error> {
        let (change, options) = (change?, call.write_options(write_options)?);
        let header =
            self.node(call).change_auth_from(change, present_password, call.source(), options).await?;
        Ok(v1::AuthChangeResponse { header: Some(header.into()) })
    }
}

#[tonic::async_trait]
impl v1::auth_server::Auth for Handlers {
    async fn login(&self, request: Request<v1::LoginRequest>) -> Reply<v1::LoginResponse> {
        let (call, request) = RpcContext::split(request)?;
        call.respond(self.login(request, &call).await)
    }

    async fn status(&self, request: Request<v1::AuthStatusRequest>) -> Reply<v1::AuthStatusResponse> {
        let (call, _) = RpcContext::split(request)?;
        let read = async { AuthApi::auth_status(&self.node(&call), call.options()?).await };
        call.respond(read.await.map(|status| v1::AuthStatusResponse {
            header: self.header(&call),
            enabled: status.enabled,
            auth_revision: status.revision,
            user: status.user.unwrap_or_default(),
        }))
    }

    async fn change(&self, request: Request<v1::AuthChangeRequest>) -> Reply<v1::AuthChangeResponse> {
        let password = present_password(&request);
        let (call, v1::AuthChangeRequest { change, write_options }) = RpcContext::split(request)?;
        call.respond(self.change_auth(convert::auth_change(change), password, write_options, &call).await)
    }

    async fn get_user(&self, request: Request<v1::GetUserRequest>) -> Reply<v1::GetUserResponse> {
        let (call, request) = RpcContext::split(request)?;
        let read = async { AuthApi::user(&self.node(&call), &request.user, call.options()?).await };
        call.respond(read.await.map(|user| v1::GetUserResponse {
            header: self.header(&call),
            roles: user.roles,
            has_password: user.has_password,
        }))
    }

    async fn list_users(&self, request: Request<v1::ListUsersRequest>) -> Reply<v1::ListUsersResponse> {
        let (call, _) = RpcContext::split(request)?;
        let read = async { AuthApi::users(&self.node(&call), call.options()?).await }.await;
        call.respond(read.map(|users| v1::ListUsersResponse { header: self.header(&call), users }))
    }

    async fn get_role(&self, request: Request<v1::GetRoleRequest>) -> Reply<v1::GetRoleResponse> {
        let (call, request) = RpcContext::split(request)?;
        let read = async { AuthApi::role(&self.node(&call), &request.role, call.options()?).await };
        call.respond(read.await.map(|role| v1::GetRoleResponse {
            header: self.header(&call),
            permissions: convert::each(role.permissions),
        }))
    }

    async fn list_roles(&self, request: Request<v1::ListRolesRequest>) -> Reply<v1::ListRolesResponse> {
        let (call, _) = RpcContext::split(request)?;
        let read = async { AuthApi::roles(&self.node(&call), call.options()?).await }.await;
        call.respond(read.map(|roles| v1::ListRolesResponse { header: self.header(&call), roles }))
    }
}

#[tonic::async_trait]
impl v1::auth_admin_server::AuthAdmin for Handlers {
    async fn declare_user(&self, request: Request<v1::DeclareUserRequest>) -> Reply<v1::AuthChangeResponse> {
        let (call, request) = RpcContext::split(request)?;
        let v1::UserPassword { user, password } = request.user.unwrap_or_default();
        let change = AuthChange::DeclareUser { user, password: password.map(Secret::from) };
        call.respond(self.change_auth(Ok(change), None, request.write_options, &call).await)
    }

    async fn rotate_signing_key(
        &self,
        request: Request<v1::RotateSigningKeyRequest>,
    ) -> Reply<v1::AuthChangeResponse> {
        let (call, request) = RpcContext::split(request)?;
        call.respond(
            self.change_auth(Ok(AuthChange::RotateSigningKey), None, request.write_options, &call).await,
        )
    }

    async fn list_lease_owners(
        &self,
        request: Request<v1::ListLeaseOwnersRequest>,
    ) -> Reply<v1::ListLeaseOwnersResponse> {
        let (call, request) = RpcContext::split(request)?;
        let read = async { self.node(&call).page_of_owners(request.after, call.options()?).await }.await;
        let name = |owner| if let LeaseOwner::User(name) = owner { name } else { String::new() };
        call.respond(read.map(|page| v1::ListLeaseOwnersResponse {
            header: self.header(&call),
            owners: page.owners.into_iter().map(|(lease, owner)| (lease, name(owner))).collect(),
            next_after: page.next_after,
        }))
    }
}

fn present_password<T>(request: &Request<T>) -> Option<Secret> {
    let bytes = request.metadata().get_bin(PASSWORD)?.to_bytes().ok()?;
    str::from_utf8(&bytes).ok().map(Secret::from)
}
