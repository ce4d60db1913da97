//! `quorate.v1.Auth`.

use quorate_client::{
    api::AuthApi,
    pb::{convert, v1},
};
use quorate_types::Error;
use tonic::Request;

use crate::api::{Handlers, Reply, context::RpcContext};

impl Handlers {
    fn header(&self, call: &RpcContext) -> Option<v1::Header> {
        Some(self.node.header(call.id()).into())
    }

    async fn login(&self, request: v1::LoginRequest, call: &RpcContext) -> Result<v1::LoginResponse, Error> {
        let (user, password) = (request.user, request.password.into());
        let (header, token) = self.node(call).log_in(&user, password, call.source(), call.options()?).await?;
        let ttl_ms = u64::try_from(self.node.config().token_ttl.as_millis()).unwrap_or(u64::MAX);
        Ok(v1::LoginResponse { header: Some(header.into()), token, ttl_ms })
    }

    async fn change_auth(
        &self,
        request: v1::AuthChangeRequest,
        call: &RpcContext,
    ) -> Result<v1::AuthChangeResponse, Error> {
        let (change, options) =
            (convert::auth_change(request.change)?, call.write_options(request.write_options)?);
        let answer = self.node(call).change_auth_from(change, call.source(), options).await?;
        Ok(v1::AuthChangeResponse { header: Some(answer.header.into()) })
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
        let (call, request) = RpcContext::split(request)?;
        call.respond(self.change_auth(request, &call).await)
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
