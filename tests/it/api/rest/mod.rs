//! The HTTP API, called with curl. Every answer is also compared with the OpenAPI file.

mod access;
mod examples;
mod follow;
mod keys;
mod locks;
pub mod openapi;

use std::process::Command;

use quorate::testing::Cluster;
use serde_json::Value;

use crate::support::{cli, embedded};

async fn member() -> (Cluster, Curl) {
    let cluster = embedded::start(1).await.unwrap();
    let curl = Curl::to(&cluster.endpoints()[0]);
    (cluster, curl)
}

/// Sends requests to one member. A request is named by its method and path, as in `GET /v1/kv/a`.
#[derive(Clone)]
pub struct Curl {
    address: String,
    options: Vec<String>,
}

impl Curl {
    pub fn to(address: &str) -> Curl {
        Curl { address: address.to_owned(), options: Vec::new() }
    }

    fn with(&self, options: &[&str]) -> Curl {
        let mut curl = self.clone();
        curl.options.extend(options.iter().map(ToString::to_string));
        curl
    }

    pub fn with_token(&self, token: &str) -> Curl {
        self.with(&["-H", &format!("Authorization: Bearer {token}")])
    }

    fn command(&self, request: &str) -> Command {
        let (method, path) = request.split_once(' ').unwrap();
        let mut curl = Command::new("curl");
        curl.args(["-sSi", "--noproxy", "*", "-X", method])
            .args(&self.options)
            .arg(format!("{}{path}", self.address));
        curl
    }

    fn call(&self, request: &str) -> Answer {
        let output = cli::finish(self.command(request)).expect(0).stdout;
        let (head, body) = output.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        let mut answer = Answer { status, head: head.to_owned(), json: body.into() };
        if head.contains("content-type: application/json") {
            answer.json = serde_json::from_str(body).unwrap();
            openapi::check(request, &answer);
        }
        answer
    }

    /// Sends a request with a body, unless that is `null`.
    pub fn send(&self, request: &str, body: Value) -> Answer {
        if body.is_null() { self.call(request) } else { self.with(&["-d", &body.to_string()]).call(request) }
    }
}

#[derive(Debug)]
pub struct Answer {
    status: u16,
    head: String,
    pub json: Value,
}

impl Answer {
    #[track_caller]
    pub fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        self.json
    }

    /// Expects an error, and returns its message.
    #[track_caller]
    fn fails(&self, status: u16, reason: &str) -> String {
        assert_eq!((self.status, self.json["error"]["reason"].as_str()), (status, Some(reason)), "{self:?}");
        self.json["error"]["message"].as_str().unwrap().to_owned()
    }
}
