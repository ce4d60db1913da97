//! Exchanges a password for a token.

use quorate_common::pb::{convert, v1};
use quorate_types::json::objects::AnswerObject;
use serde::Deserialize;
use serde_json::json;

use super::{
    reply::{self, Reply},
    rpc::Rpc,
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoginArgs {
    user: String,
    password: String,
}

pub async fn login(rpc: &Rpc, args: LoginArgs) -> Reply {
    let request = v1::LoginRequest { user: args.user, password: args.password };
    let v1::LoginResponse { header, token, ttl_ms } = rpc.auth().login(request).await?.into_inner();
    reply::ok(&AnswerObject::new(
        convert::answer::header(header)?,
        json!({ "token": token, "ttl_ms": ttl_ms }),
    ))
}
