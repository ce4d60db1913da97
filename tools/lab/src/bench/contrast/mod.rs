//! Compares the kinds of read on a cluster: `quorate contrast`.
//!
//! A writer keeps changing one key, while each kind of read has its own reader at each member that it suits.
//! The readers neither retry nor fail over, so that every answer and every refusal belongs to one member.
//!
//! - `reads`: the kinds of read.
//! - `roles`: which member leads, and which reads each member gets.
//! - `writer`: the key, and its writer.
//! - `acknowledged`: decides whether an answer was stale.
//! - `reader`: measures one kind of read at one member.
//! - `report`: combines the measurements into rows.

mod acknowledged;
mod reader;
mod reads;
mod report;
mod roles;
mod writer;

use std::time::Duration;

use futures::future::join_all;
use quorate_client::Client;
use quorate_commands::GlobalArgs;
use quorate_types::{CallOptions, ClusterId, Error};
use tokio::time::sleep;

pub use self::{
    reads::Read,
    report::{Contrast, Row},
    roles::Roles,
    writer::Writer,
};
use super::pace::Window;

/// The mean pause between the operations of the writer, and of each reader. It keeps the load light enough for a
/// cluster in production, and keeps the operations from queueing behind each other.
const PAUSE_MEAN: Duration = Duration::from_millis(20);

/// Creates the writer's key, and measures `reads` for this long. The caller removes the key.
///
/// # Errors
/// Fails if the key cannot be created, or if the cluster has no leader. Later failures are counted instead.
pub async fn measure(
    writer: &Writer,
    global: &GlobalArgs,
    reads: &[Read],
    duration: Duration,
) -> Result<Contrast, Error> {
    // Write first, because that waits for an election, which changes the roles.
    let cluster = writer.create_key().await?;
    let members = writer.client().members(CallOptions::default()).await?.members;
    let client = connect_readers(global, cluster, members.len()).await?;
    let roles = Roles::find(&client, global, &members).await?;

    let window = Window::start_now(Duration::ZERO, duration);
    let readers = roles.assign(reads).into_iter().map(|task| reader::run(task, &client, writer, window));
    let (writes, measured) = tokio::join!(writer.run(window), join_all(readers));
    Ok(Contrast::new(roles, duration, writes, measured))
}

/// Returns the client that all readers share.
async fn connect_readers(global: &GlobalArgs, cluster: ClusterId, members: usize) -> Result<Client, Error> {
    let client = global.client()?.cluster_id(cluster).sessions(false).retry_budget(0).build()?;

    // This client does not retry, and a member that is cut off cannot serve its login.
    for _ in 1..members {
        if client.token().await.is_ok() {
            return Ok(client);
        }
    }
    client.token().await?;
    Ok(client)
}

/// Waits for a random time. A fixed pause would keep a reader in step with the writer, which would bias its staleness.
async fn pause() {
    sleep(PAUSE_MEAN.mul_f64(2.0 * rand::random::<f64>())).await;
}
