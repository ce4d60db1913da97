//! `etcdserverpb.Auth`. Quorate has no users yet, so authentication is always disabled.

use tonic::{Request, Response};

use super::{
    super::Reply,
    Etcd,
    call::Call,
    error::{AUTH_DISABLED, NO_ROOT_USER},
    pb,
};

/// Implements the service. It refuses the listed calls, as etcd does with authentication disabled.
macro_rules! auth {
    ($($method:ident: $request:ident => $response:ident),* $(,)?) => {
        #[tonic::async_trait]
        impl pb::auth_server::Auth for Etcd {
            async fn auth_status(&self, _: Request<pb::AuthStatusRequest>) -> Reply<pb::AuthStatusResponse> {
                let header = Some(self.header());
                Ok(Response::new(pb::AuthStatusResponse { header, enabled: false, auth_revision: 1 }))
            }

            async fn auth_enable(&self, request: Request<pb::AuthEnableRequest>) -> Reply<pb::AuthEnableResponse> {
                let (call, _) = Call::begin(request)?;
                call.reply(Err(NO_ROOT_USER))
            }

            async fn auth_disable(&self, _: Request<pb::AuthDisableRequest>) -> Reply<pb::AuthDisableResponse> {
                Ok(Response::new(pb::AuthDisableResponse { header: Some(self.header()) }))
            }

            $(async fn $method(&self, request: Request<pb::$request>) -> Reply<pb::$response> {
                let (call, _) = Call::begin(request)?;
                call.reply(Err(AUTH_DISABLED))
            })*
        }
    };
}

auth! {
    authenticate: AuthenticateRequest => AuthenticateResponse,
    user_add: AuthUserAddRequest => AuthUserAddResponse,
    user_get: AuthUserGetRequest => AuthUserGetResponse,
    user_list: AuthUserListRequest => AuthUserListResponse,
    user_delete: AuthUserDeleteRequest => AuthUserDeleteResponse,
    user_change_password: AuthUserChangePasswordRequest => AuthUserChangePasswordResponse,
    user_grant_role: AuthUserGrantRoleRequest => AuthUserGrantRoleResponse,
    user_revoke_role: AuthUserRevokeRoleRequest => AuthUserRevokeRoleResponse,
    role_add: AuthRoleAddRequest => AuthRoleAddResponse,
    role_get: AuthRoleGetRequest => AuthRoleGetResponse,
    role_list: AuthRoleListRequest => AuthRoleListResponse,
    role_delete: AuthRoleDeleteRequest => AuthRoleDeleteResponse,
    role_grant_permission: AuthRoleGrantPermissionRequest => AuthRoleGrantPermissionResponse,
    role_revoke_permission: AuthRoleRevokePermissionRequest => AuthRoleRevokePermissionResponse,
}
