//! What local reads save a distant reader, and what they cost the writers.

use std::time::Duration;

use quorate_check::history::{Nanos, Text};
use quorate_types::{Consistency, Level, NodeId, Route};
use tokio::time::sleep;

use super::{
    Fact, Step, Story, Tone,
    stage::{Stage, Surprise, time},
};
use crate::playground::{
    cluster::{Fault, LEASE, region},
    journal::{Actor, Journal, median_latency},
    workload::COUNTER,
};

pub const STORY: Story = Story {
    id: "local",
    title: "Every member reads locally",
    teaser: "Reads get faster, and writes pay.",
    unfolds: None,
    steps: &[
        Step {
            title: "Ask a distant leader",
            action: "The members are in three regions. We time writes, and `lease` reads far from the leader.",
        },
        Step {
            title: "Turn local reads on",
            action: "We restart the members with `--local-reads`, and time the same calls.",
        },
        Step { title: "Kill a reader", action: "We kill a follower that holds a lease." },
    ],
    lesson: "Turn local reads on where reads far outnumber writes. Every write then waits for each such member, \
             and for one lease if it dies.",
    play: |stage| Box::pin(play(stage)),
};

/// The story makes its own reads. Those of the grid follow each write closely, when a distant follower has yet to
/// learn of the commit, and so must ask the leader.
const READS: usize = 30;
const READ_INTERVAL: Duration = Duration::from_millis(45);
const READ_TIMEOUT: Duration = Duration::from_secs(1);

struct Measured {
    leader: NodeId,
    reader: NodeId,
    /// The median latencies of the reads that the member answered alone, of the others, and of writes.
    local: Option<Nanos>,
    remote: Option<Nanos>,
    write: Option<Nanos>,
    local_reads: usize,
    reads: usize,
}

async fn play(stage: Stage<'_>) -> Result<(), Surprise> {
    let before = measure(stage).await?;
    let text = format!(
        "Member {} in {} must ask the leader in {} for every read. A write needs only the nearest majority.",
        before.reader,
        region(before.reader),
        region(before.leader),
    );
    stage.tell(text, before.facts()).await;

    stage.playground.cluster.set_local_reads(true).await?;
    let after = measure(stage).await?;
    if after.local_reads == 0 {
        return Err(Surprise(format!(
            "Member {} answered none of {} reads alone.",
            after.reader, after.reads
        )));
    }
    let text = format!(
        "Member {} in {} answered {} of {} reads from its own lease. The others came while a write was on its way. Each \
         write now waits for the farthest member.",
        after.reader,
        region(after.reader),
        after.local_reads,
        after.reads,
    );
    stage.tell(text, after.facts()).await;

    let reader = far_from(stage, stage.settle().await?);
    let since = stage.now();
    stage.inject(Fault::Kill { member: reader }).await?;
    let lease = LEASE.as_nanos() as Nanos;
    let longest = |journal: &Journal| {
        journal.acknowledged().filter(|write| write.at > since + 2 * lease)?;
        write_times(journal, since.saturating_sub(lease)).pop()
    };
    let stall = time(stage.until("writes to resume", longest).await?);
    let text = format!(
        "The leader could not know whether member {reader} still answers reads, so writes waited for its lease to end."
    );
    let stale = stage.tally(Level::Lease, since).fact(Level::Lease);
    stage.tell(text, vec![Fact::new("longest write", stall, Tone::Stale), stale]).await;
    Ok(())
}

fn far_from(stage: Stage<'_>, leader: NodeId) -> NodeId {
    let mut members = stage.playground.cluster.ids().into_iter();
    members.rfind(|member| region(*member) != region(leader)).unwrap_or(leader)
}

/// Reads far from the leader, while the members are in three regions.
async fn measure(stage: Stage<'_>) -> Result<Measured, Surprise> {
    stage.inject(Fault::Regions).await?;
    let (leader, playground) = (stage.settle().await?, stage.playground);
    let (reader, since, key) = (far_from(stage, leader), stage.now(), Text::from(COUNTER));
    let mut actor = Actor::new(&playground.journal, "counter", READ_TIMEOUT);
    for _ in 0..READS {
        let how = Consistency { level: Level::Lease, route: Route::Member(reader) };
        // The journal has the answer.
        let _ = actor.read(playground.cluster.client(reader), &key, how).await;
        sleep(READ_INTERVAL).await;
    }
    let journal = playground.journal.lock();
    let reads =
        || journal.reads_in((Level::Lease.name(), reader), since).filter(|read| read.operation.is_ok());
    let writes = write_times(&journal, since);
    Ok(Measured {
        leader,
        reader,
        local: median_latency(reads().filter(|read| read.is_local)),
        remote: median_latency(reads().filter(|read| !read.is_local)),
        write: writes.get(writes.len() / 2).copied(),
        local_reads: reads().filter(|read| read.is_local).count(),
        reads: reads().count(),
    })
}

/// Returns how long the writes since a time took, in ascending order.
fn write_times(journal: &Journal, since: Nanos) -> Vec<Nanos> {
    let mut times: Vec<_> = journal.counter_writes_since(since).map(|write| write.ret - write.call).collect();
    times.sort_unstable();
    times
}

impl Measured {
    fn facts(&self) -> Vec<Fact> {
        let rows = [("local read", self.local), ("read via the leader", self.remote), ("write", self.write)];
        rows.into_iter()
            .filter_map(|(label, took)| Some(Fact::new(label, time(took?), Tone::Plain)))
            .collect()
    }
}
