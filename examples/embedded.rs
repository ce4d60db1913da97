//! A cluster of three members inside one program. It writes a key, reads it at three consistency levels on every
//! member, and keeps writing while the leader is stopped.
//!
//! `cargo run --release --example embedded`
//!
//! In production, each process starts one member with `Node::start`: see docs/library.md.

use quorate::{Error, GetAnswer, Level, testing::Cluster};

/// Runs the tour.
#[tokio::main]
pub async fn main() -> Result<(), Error> {
    let mut cluster = Cluster::start(3).await?;

    // Any member accepts writes and forwards them to the leader.
    let min_revision = cluster.node(1).put("greeting", "hello").await?.header.revision;
    for level in [Level::Linearizable, Level::LeaseOrIndex, Level::Session { min_revision }] {
        for node in cluster.nodes() {
            print(&node.get("greeting").at(level).await?);
        }
    }

    let leader = cluster.leader().await?.id();
    cluster.stop(leader).await?;
    let successor = cluster.leader().await?;
    let updated = successor.update("greeting", |old| old.unwrap_or_default().to_ascii_uppercase()).await?;
    println!("member {leader} has stopped, and member {} writes {:?}", successor.id(), updated.result);
    Ok(())
}

fn print(answer: &GetAnswer) {
    let evidence = &answer.evidence;
    let (level, member, proof) =
        (evidence.level_served.name(), evidence.served_by, evidence.mechanism.name());
    let value = answer.value().map(|value| String::from_utf8_lossy(value)).unwrap_or_default();
    println!("{level:<12} from member {member} ({}): {value:?} by {proof}", evidence.role.name());
}
