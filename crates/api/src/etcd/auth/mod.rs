//! `etcdserverpb.Auth`. It manages the same users and roles as `quorate.v1.Auth`. Its tokens work on both APIs.

mod changes;

use quorate_client::api::AuthApi;
use quorate_node::Expiry;
use quorate_types::AuthChange;
use tonic::Request;

use super::{super::Reply, Etcd, call::EtcdCall, convert::key_range, error::EtcdError, header, pb};

impl Etcd {
    async fn change_auth(
        &self,
        change: Result<AuthChange, EtcdError>,
        call: &EtcdCall,
    ) -> Result<Option<pb::ResponseHeader>, EtcdError> {
        let node = self.node(call);
        let own = node.change_auth_from(change?, None, call.context.source(), call.write_options()?).await?;
        Ok(Some(header(&own)))
    }

    async fn log_in(
        &self,
        request: pb::AuthenticateRequest,
        call: &EtcdCall,
    ) -> Result<pb::AuthenticateResponse, EtcdError> {
        let node = self.node(call);
        let source = call.context.source();
        let (own, token) = node
            .log_in(&request.name, request.password.into(), Expiry::Sliding, source, call.options()?)
            .await?;
        Ok(pb::AuthenticateResponse { header: Some(header(&own)), token })
    }
}

#[tonic::async_trait]
impl pb::auth_server::Auth for Etcd {
    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Reply<pb::AuthenticateResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        call.reply(self.log_in(request, &call).await)
    }

    async fn auth_status(&self, request: Request<pb::AuthStatusRequest>) -> Reply<pb::AuthStatusResponse> {
        let (call, _) = EtcdCall::begin(request)?;
        let read = async { Ok(self.node(&call).read_auth(call.options()?).await?) }.await;
        call.reply(read.map(|(own, auth)| pb::AuthStatusResponse {
            header: Some(header(&own)),
            enabled: auth.is_enabled(),
            auth_revision: auth.revision(),
        }))
    }

    async fn auth_enable(&self, request: Request<pb::AuthEnableRequest>) -> Reply<pb::AuthEnableResponse> {
        let (call, _) = EtcdCall::begin(request)?;
        let changed = self.change_auth(Ok(AuthChange::Enable), &call).await;
        call.reply(changed.map(|header| pb::AuthEnableResponse { header }))
    }

    async fn auth_disable(&self, request: Request<pb::AuthDisableRequest>) -> Reply<pb::AuthDisableResponse> {
        let (call, _) = EtcdCall::begin(request)?;
        let changed = self.change_auth(Ok(AuthChange::Disable), &call).await;
        call.reply(changed.map(|header| pb::AuthDisableResponse { header }))
    }

    async fn user_add(&self, request: Request<pb::AuthUserAddRequest>) -> Reply<pb::AuthUserAddResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let changed = self.change_auth(changes::add_user(request), &call).await;
        call.reply(changed.map(|header| pb::AuthUserAddResponse { header }))
    }

    async fn user_get(&self, request: Request<pb::AuthUserGetRequest>) -> Reply<pb::AuthUserGetResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let read =
            async { Ok(AuthApi::user(&self.node(&call), &request.name, call.options()?).await?) }.await;
        call.reply(
            read.map(|user| pb::AuthUserGetResponse { header: Some(self.header()), roles: user.roles }),
        )
    }

    async fn user_list(&self, request: Request<pb::AuthUserListRequest>) -> Reply<pb::AuthUserListResponse> {
        let (call, _) = EtcdCall::begin(request)?;
        let read = async { Ok(AuthApi::users(&self.node(&call), call.options()?).await?) }.await;
        call.reply(read.map(|users| pb::AuthUserListResponse { header: Some(self.header()), users }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Reply<pb::AuthUserDeleteResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let changed = self.change_auth(Ok(AuthChange::DeleteUser { user: request.name }), &call).await;
        call.reply(changed.map(|header| pb::AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Reply<pb::AuthUserChangePasswordResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let changed = self.change_auth(changes::set_password(request), &call).await;
        call.reply(changed.map(|header| pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Reply<pb::AuthUserGrantRoleResponse> {
        let (call, pb::AuthUserGrantRoleRequest { user, role }) = EtcdCall::begin(request)?;
        let changed = self.change_auth(Ok(AuthChange::GrantRole { user, role }), &call).await;
        call.reply(changed.map(|header| pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Reply<pb::AuthUserRevokeRoleResponse> {
        let (call, pb::AuthUserRevokeRoleRequest { name, role }) = EtcdCall::begin(request)?;
        let changed = self.change_auth(Ok(AuthChange::RevokeRole { user: name, role }), &call).await;
        call.reply(changed.map(|header| pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(&self, request: Request<pb::AuthRoleAddRequest>) -> Reply<pb::AuthRoleAddResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let changed = self.change_auth(Ok(AuthChange::AddRole { role: request.name }), &call).await;
        call.reply(changed.map(|header| pb::AuthRoleAddResponse { header }))
    }

    async fn role_get(&self, request: Request<pb::AuthRoleGetRequest>) -> Reply<pb::AuthRoleGetResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let read =
            async { Ok(AuthApi::role(&self.node(&call), &request.role, call.options()?).await?) }.await;
        call.reply(read.map(|role| pb::AuthRoleGetResponse {
            header: Some(self.header()),
            perm: changes::permissions(role),
        }))
    }

    async fn role_list(&self, request: Request<pb::AuthRoleListRequest>) -> Reply<pb::AuthRoleListResponse> {
        let (call, _) = EtcdCall::begin(request)?;
        let read = async { Ok(AuthApi::roles(&self.node(&call), call.options()?).await?) }.await;
        call.reply(read.map(|roles| pb::AuthRoleListResponse { header: Some(self.header()), roles }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Reply<pb::AuthRoleDeleteResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let changed = self.change_auth(Ok(AuthChange::DeleteRole { role: request.role }), &call).await;
        call.reply(changed.map(|header| pb::AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Reply<pb::AuthRoleGrantPermissionResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let changed = self.change_auth(changes::grant_permission(request), &call).await;
        call.reply(changed.map(|header| pb::AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Reply<pb::AuthRoleRevokePermissionResponse> {
        let (call, pb::AuthRoleRevokePermissionRequest { role, key, range_end }) = EtcdCall::begin(request)?;
        let change = AuthChange::RevokePermission { role, keys: key_range(key, range_end) };
        let changed = self.change_auth(Ok(change), &call).await;
        call.reply(changed.map(|header| pb::AuthRoleRevokePermissionResponse { header }))
    }
}
