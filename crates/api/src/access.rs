//! Finds out who sends a call, and turns away those who may not make it at all.
//!
//! [`required`] names every RPC. The JSON gateway's routes are calls of these RPCs, and pass here too. Which keys
//! and leases a user may touch is decided later, by the node. The pages for probes and metrics need no identity,
//! and show no keys.

use http::{HeaderMap, HeaderName, header::AUTHORIZATION};
use quorate_node::Node;
use quorate_store::state::{Caller, Need};
use quorate_types::{Error, Refusal};

use super::context::RpcContext;

/// The metadata in which etcd's clients send their token.
const TOKEN: HeaderName = HeaderName::from_static("token");

/// The optional beginning of a token.
const BEARER: &[u8] = b"Bearer ";

/// Who may call an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Required {
    Nothing,
    User,
    Root,
}

/// Returns who may call an RPC, or `None` if the path is unknown.
fn required(path: &str) -> Option<Required> {
    use Required::{Nothing, Root, User};
    Some(match path.strip_prefix('/')?.split_once('/')? {
        ("quorate.v1.Kv", "Range" | "Scan" | "Put" | "Delete" | "Txn" | "Pipeline") => User,
        ("quorate.v1.Kv", "Compact") => Root,
        ("quorate.v1.Watch", "Watch") => User,
        ("quorate.v1.History", "Times") => User,
        ("quorate.v1.Lease", "Grant" | "Revoke" | "KeepAlive" | "TimeToLive" | "List") => User,
        ("quorate.v1.LeasedKv", "Txn") => User,
        ("quorate.v1.Session", "Open" | "KeepAlive" | "Close") => User,
        ("quorate.v1.Lock", "Acquire" | "TryAcquire" | "Release" | "Inspect") => User,
        ("quorate.v1.Election", "Campaign" | "Proclaim" | "Leader" | "Observe" | "Resign") => User,
        ("quorate.v1.Cluster", "Members" | "Status") => User,
        ("quorate.v1.Cluster", "ChangeMembers") => Root,
        ("quorate.v1.Maintenance", "StateHash" | "Backup" | "Import") => Root,
        ("quorate.v1.Auth", "Login" | "Status") => Nothing,
        ("quorate.v1.Auth", "Change" | "GetUser" | "GetRole") => User,
        ("quorate.v1.Auth", "ListUsers" | "ListRoles") => Root,
        ("quorate.v1.AuthAdmin", "DeclareUser" | "RotateSigningKey" | "ListLeaseOwners") => Root,

        ("etcdserverpb.KV", "Range" | "RangeStream" | "Put" | "DeleteRange" | "Txn") => User,
        ("etcdserverpb.KV", "Compact") => Root,
        // etcd's clients expect the refusal of each watch, not of the stream.
        ("etcdserverpb.Watch", "Watch") => Nothing,
        ("etcdserverpb.Lease", "LeaseGrant" | "LeaseRevoke" | "LeaseKeepAlive") => User,
        ("etcdserverpb.Lease", "LeaseTimeToLive" | "LeaseLeases") => User,
        ("etcdserverpb.Cluster", "MemberList") => User,
        ("etcdserverpb.Cluster", "MemberAdd" | "MemberRemove" | "MemberUpdate" | "MemberPromote") => Root,
        // Raising or clearing an alarm is a write that needs root.
        ("etcdserverpb.Maintenance", "Status" | "Alarm") => User,
        ("etcdserverpb.Maintenance", "Defragment" | "Hash" | "HashKV" | "Snapshot") => Root,
        ("etcdserverpb.Maintenance", "MoveLeader" | "Downgrade") => Root,
        ("etcdserverpb.Auth", "Authenticate" | "AuthStatus") => Nothing,
        ("etcdserverpb.Auth", "UserGet" | "RoleGet" | "UserChangePassword") => User,
        ("etcdserverpb.Auth", "AuthEnable" | "AuthDisable") => Root,
        ("etcdserverpb.Auth", "UserAdd" | "UserList" | "UserDelete" | "UserGrantRole" | "UserRevokeRole") => {
            Root
        }
        ("etcdserverpb.Auth", "RoleAdd" | "RoleList" | "RoleDelete") => Root,
        ("etcdserverpb.Auth", "RoleGrantPermission" | "RoleRevokePermission") => Root,
        ("v3lockpb.Lock", "Lock" | "Unlock") => User,
        ("v3electionpb.Election", "Campaign" | "Proclaim" | "Leader" | "Observe" | "Resign") => User,

        ("grpc.health.v1.Health", "Check" | "Watch") => Nothing,
        ("grpc.reflection.v1.ServerReflection", "ServerReflectionInfo") => Nothing,
        ("grpc.reflection.v1alpha.ServerReflection", "ServerReflectionInfo") => Nothing,
        _ => return None,
    })
}

/// Returns whether only root may call `path` while authentication is on.
pub fn needs_root(path: &str) -> bool {
    required(path) == Some(Required::Root)
}

/// Identifies the sender of a call by this member's present state, and checks that it may call `path`. A refusal
/// is provisional until [`confirm`] has repeated it.
pub fn admit(node: &Node, path: &str, metadata: &HeaderMap, call: &mut RpcContext) -> Result<(), Error> {
    identify(node, metadata, call);
    if *call.caller() == Caller::BadToken && token(metadata).is_some_and(|token| node.is_behind(token)) {
        return Err(Refusal::InvalidToken.into());
    }
    check(node, path, call)
}

/// Decides again about a call that [`admit`] has refused, once this member has caught up.
pub async fn confirm(
    node: &Node,
    path: &str,
    metadata: &HeaderMap,
    call: &mut RpcContext,
    refusal: Error,
) -> Result<(), Error> {
    node.on_behalf_of(call.origin(), call.caller().clone()).reconsider(refusal, call.deadline()).await?;
    identify(node, metadata, call);
    check(node, path, call)
}

/// Fails if the token with which a stream was opened has expired since.
pub fn check_unexpired(node: &Node, token: &[u8]) -> Result<(), Error> {
    match node.bearer_of(token) {
        (caller @ Caller::BadToken, _) if node.is_auth_enabled() => node.check_for(&caller, Need::Identity),
        _ => Ok(()),
    }
}

/// Identifies the sender of a call. A token takes precedence over the certificate, even if it is invalid.
fn identify(node: &Node, metadata: &HeaderMap, call: &mut RpcContext) {
    let (caller, in_use) = match token(metadata) {
        Some(token) => node.bearer_of(token),
        None => (call.memory().connection().certified.get().cloned().unwrap_or(Caller::Nobody), None),
    };
    call.set_caller(caller, in_use);
}

fn check(node: &Node, path: &str, call: &RpcContext) -> Result<(), Error> {
    if !node.is_auth_enabled() {
        return Ok(());
    }
    match required(path) {
        Some(Required::Nothing) => Ok(()),
        Some(Required::User) => node.check_for(call.caller(), Need::Identity),
        Some(Required::Root) => node.check_for(call.caller(), Need::Root),
        None => Err(Refusal::PermissionDenied.because("this member does not know the method")),
    }
}

pub fn token(metadata: &HeaderMap) -> Option<&[u8]> {
    let value = metadata.get(TOKEN).or_else(|| metadata.get(AUTHORIZATION))?.as_bytes();
    let token = match value.split_at_checked(BEARER.len()) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case(BEARER) => token,
        _ => value,
    };
    Some(token.trim_ascii()).filter(|token| !token.is_empty())
}

#[cfg(test)]
mod tests {
    use prost_reflect::DescriptorPool;

    use super::*;

    #[test]
    fn every_rpc_has_an_entry() {
        let sets = [
            quorate_common::pb::DESCRIPTORS,
            quorate_etcd_proto::DESCRIPTORS,
            tonic_health::pb::FILE_DESCRIPTOR_SET,
        ];
        for service in
            sets.into_iter().flat_map(|set| Vec::from_iter(DescriptorPool::decode(set).unwrap().services()))
        {
            for method in service.methods() {
                let path = format!("/{}/{}", service.full_name(), method.name());
                assert!(required(&path).is_some(), "decide who may call {path}");
            }
        }
        assert_eq!(required("/quorate.v1.Kv/Other"), None);
    }

    #[test]
    fn a_token_is_found_under_both_names_with_or_without_its_scheme() {
        let found = |name, value: &str| {
            let metadata = HeaderMap::from_iter([(name, value.parse().unwrap())]);
            token(&metadata).map(<[u8]>::to_vec)
        };
        for (name, value) in
            [(TOKEN, "1.a"), (AUTHORIZATION, "1.a"), (TOKEN, "Bearer 1.a"), (AUTHORIZATION, "bearer  1.a")]
        {
            assert_eq!(found(name, value).as_deref(), Some(&b"1.a"[..]), "{value}");
        }
        assert_eq!(found(TOKEN, ""), None);
    }
}
