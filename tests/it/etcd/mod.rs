//! Tests the etcd API against a single in-process member.
//!
//! `recorded/` contains a real etcd server's responses to the conformance suite. Each request is replayed as
//! recorded and must get the same response.

mod bursts;
mod compaction;
mod gateway;
mod import;
mod limits;
mod metadata;
mod operators;
pub mod text;
mod wire;

use std::{fs, path::Path};

use prost_reflect::{DynamicMessage, MethodDescriptor};
use quorate::Limits;
use quorate_etcd_proto::etcdserverpb::RangeStreamResponse;
use tonic::{Status, client::Grpc, transport::Channel};

use self::text::{Codec, Names, pool};
use super::api::server::{self, Member};
use crate::support::embedded;

/// Sends a message whose type is known only from its descriptor.
async fn call(
    channel: &Channel,
    method: &MethodDescriptor,
    request: DynamicMessage,
) -> Result<tonic::Response<DynamicMessage>, Status> {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.expect("a connection");
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    grpc.unary(tonic::Request::new(request), path.parse().expect("a path"), Codec::new(method)).await
}

/// A scenario from the conformance suite.
struct Scenario<'a> {
    name: &'a str,
    /// The requests, each with its recorded response.
    steps: Vec<(&'a str, String)>,
}

/// Parses a recording. `## ` starts a scenario and `> ` a request. Response lines are indented by two spaces.
fn scenarios(text: &str) -> Vec<Scenario<'_>> {
    let mut scenarios: Vec<Scenario<'_>> = Vec::new();
    for line in text.lines() {
        if let Some(name) = line.strip_prefix("## ") {
            scenarios.push(Scenario { name, steps: Vec::new() });
            continue;
        }
        let steps = &mut scenarios.last_mut().expect("a scenario").steps;
        match line.strip_prefix("> ") {
            Some(request) => steps.push((request, String::new())),
            None => {
                let answer = &mut steps.last_mut().expect("a request").1;
                answer.push_str(if answer.is_empty() { "" } else { "\n" });
                answer.push_str(&line[2..]);
            }
        }
    }
    scenarios
}

/// Sends a setup request, which must succeed. Its response is not compared with a recording.
async fn prepare(member: &Member, names: &Names, request: &str) -> DynamicMessage {
    let (method, message) = text::request(request, names);
    call(&member.channel, &method, message).await.expect(request).into_inner()
}

/// Deletes everything so that a scenario starts from the state in which it was recorded.
async fn reset(member: &Member) -> Names {
    let mut names = Names::default();
    let leases = prepare(member, &names, "Lease.LeaseLeases").await;
    for lease in text::leases(&leases) {
        prepare(member, &names, &format!("Lease.LeaseRevoke ID={lease}")).await;
    }
    prepare(member, &names, r"KV.DeleteRange key='\x00' range_end='\x00'").await;
    prepare(member, &names, "KV.Put key='reset'").await;
    names.start = text::revision(&prepare(member, &names, "KV.DeleteRange key='reset'").await);
    prepare(member, &names, "KV.Compact revision=+0").await;
    names.member = text::member(&prepare(member, &names, "Maintenance.Status").await);
    names
}

/// Replays a scenario and returns the steps whose response differs from etcd's.
async fn differences(member: &Member, scenario: Scenario<'_>) -> Vec<String> {
    let (mut names, mut found) = (reset(member).await, Vec::new());
    for (request, expected) in scenario.steps {
        let (method, message) = text::request(request, &names);
        let answer = match call(&member.channel, &method, message.clone()).await {
            Ok(answer) => {
                let answer = answer.into_inner();
                names.learn(&message, &answer);
                text::answer(&answer, &names, request.contains("keys_only=true"))
            }
            Err(status) => text::error(&status),
        };
        if answer != expected {
            found.push(format!("{}\n> {request}\netcd:\n{expected}\nquorate:\n{answer}\n", scenario.name));
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_match_those_recorded_from_etcd() {
    let member = server::start().await;
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/etcd/recorded");
    let (mut count, mut found) = (0, Vec::new());
    for file in fs::read_dir(dir).expect("the recorded answers") {
        let text = fs::read_to_string(file.expect("a file").path()).expect("a text file");
        for scenario in scenarios(&text) {
            count += 1;
            found.extend(differences(&member, scenario).await);
        }
    }
    assert!(count >= 70, "only {count} scenarios");
    assert!(found.is_empty(), "{} differences:\n{}", found.len(), found.join("\n"));
    assert!(pool().services().len() >= 8);
}

/// Kubernetes stops reading a range stream once it has as many pairs as it requested, so it would miss a
/// header sent in a later message.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_pairs_of_a_stream_come_with_its_header() {
    let (member, names) = (server::start().await, Names::default());
    for key in ["a", "b"] {
        prepare(&member, &names, &format!("KV.Put key='{key}'")).await;
    }
    for limit in 0..=3 {
        let first =
            prepare(&member, &names, &format!("KV.RangeStream key='a' range_end='z' limit={limit}")).await;
        let part = first.get_field_by_name("range_response").expect("a field");
        let part = part.as_message().expect("a message");
        assert!(part.has_field_by_name("kvs") && part.has_field_by_name("header"), "limit {limit}: {part:?}");
    }
}

/// Regression: the pairs came in the order of their keys.
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_with_a_sort_target_but_no_order_is_sorted() {
    let (member, names) = (server::start().await, Names::default());
    for put in ["key='a' value='3'", "key='b' value='1'", "key='c' value='2'"] {
        prepare(&member, &names, &format!("KV.Put {put}")).await;
    }
    let part = prepare(&member, &names, "KV.RangeStream key='a' range_end='z' sort_target=VALUE").await;
    let part: RangeStreamResponse = part.transcode_to().expect("a part");
    let keys: Vec<_> = part.range_response.expect("a range").kvs.into_iter().map(|kv| kv.key).collect();
    assert_eq!(keys, ["b", "c", "a"]);
}

/// Regression: every large range reserved 16 MiB, which never fit in a small budget.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_range_is_served_within_a_small_memory_budget() {
    let limits = Limits { client_bytes_max: Some(16 << 20), range_pairs_max: 2, ..Limits::default() };
    let (member, names) = (server::start_with(limits).await, Names::default());
    let client = embedded::connect([&member.address]);
    for key in ["a", "b", "c"] {
        client.put(key, "small").await.expect("a write");
    }
    let answer = prepare(&member, &names, "KV.Range key='a' range_end='z'").await;
    let pairs = answer.get_field_by_name("kvs").expect("a field");
    assert_eq!(pairs.as_list().expect("a list").len(), 3);
}
