//! `Node` and `Client` behave alike. The modules `node` and `client` compile the same tests, each with its own
//! `start`. The other modules test what only one side can get wrong.

mod failover;
pub mod member;
mod starvation;
mod stored_responses;

#[path = "."]
mod node {
    mod cluster;
    mod kv;
    mod leases;
    mod list;
    mod locks;
    mod ready;
    mod refusals;
    mod streams;
    mod ttl;
    mod typed;
    mod update;
    mod watches;

    use super::member::Member;

    async fn start() -> (quorate::Node, Member) {
        let member = Member::start().await;
        (member.node.clone(), member)
    }
}

#[path = "."]
#[allow(clippy::duplicate_mod)]
mod client {
    mod cluster;
    mod kv;
    mod leases;
    mod list;
    mod locks;
    mod ready;
    mod refusals;
    mod streams;
    mod ttl;
    mod typed;
    mod update;
    mod watches;

    use super::member::Member;

    async fn start() -> (quorate::Client, Member) {
        let member = Member::start().await;
        (member.client(), member)
    }
}
