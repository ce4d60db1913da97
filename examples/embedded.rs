//! A cluster of three members inside one program. It writes a key, reads it at three consistency
//! levels on every member, and runs a transaction.
//!
//! `cargo run --release --example embedded`

use std::{collections::BTreeMap, error::Error, net::TcpListener};

use quorate::{Compare, Config, GetAnswer, Level, MemberAddr, Node, Op};

/// Starts the members, runs [`tour`], and stops the members.
#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let members = members(3)?;
    let start = |id: &u64| {
        let data_dir = dir.path().join(id.to_string());
        Node::start(Config { id: *id, members: members.clone(), data_dir, ..Config::default() })
    };
    // The members of a new cluster wait for each other, so start them concurrently.
    let nodes = futures::future::try_join_all(members.keys().map(start)).await?;
    for node in &nodes {
        node.readiness().wait_for(|ready| *ready).await?;
    }
    println!("three members are ready");

    // A member stops on its own when it fails, for example after a disk error. The embedding program must
    // watch for this.
    let failures = nodes.iter().map(|node| Box::pin(node.failed()));
    tokio::select! {
        result = tour(&nodes) => result?,
        (reason, index, _) = futures::future::select_all(failures) => {
            return Err(format!("member {} has failed: {reason}", nodes[index].id()).into());
        }
    }

    for node in &nodes {
        node.shutdown().await?;
    }
    println!("all members have stopped");
    Ok(())
}

async fn tour(nodes: &[Node]) -> Result<(), Box<dyn Error>> {
    // Any member accepts writes and forwards them to the leader.
    let written = nodes[0].put("greeting", "hello").await?;
    let revision = written.header.revision;
    println!("put at revision {revision}, log index {}", written.write.log_index);

    for level in [Level::Linearizable, Level::Lease, Level::Session { min_revision: revision }] {
        for node in nodes {
            print(&node.get("greeting").at(level).await?);
        }
    }

    // The comparison and the put are one atomic step, so only the first transaction gets the seat.
    for name in ["ann", "bob"] {
        let answer = nodes[1].txn().when(Compare::missing("seat")).then(Op::put("seat", name)).await?;
        println!("{name} takes the seat: {}", answer.result.succeeded);
    }
    Ok(())
}

/// Returns the addresses of `count` members, with the ids 1, 2, …. Without a client address, a
/// member serves only this program and its peers.
fn members(count: u64) -> Result<BTreeMap<u64, MemberAddr>, std::io::Error> {
    // Bind all ports before releasing any, so that they are distinct.
    let listeners = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let mut members = BTreeMap::new();
    for (id, listener) in (1..).zip(&listeners) {
        members.insert(id, MemberAddr { peer: listener.local_addr()?.to_string(), client: String::new() });
    }
    Ok(members)
}

fn print(answer: &GetAnswer) {
    let evidence = &answer.evidence;
    println!(
        "{:<12} from member {} ({}): {:?} by {}, at most {:?} old",
        evidence.level_served.name(),
        evidence.served_by,
        evidence.role.name(),
        answer.value().map(|value| String::from_utf8_lossy(value)).unwrap_or_default(),
        evidence.mechanism.name(),
        evidence.staleness_bound.unwrap_or_default(),
    );
}
