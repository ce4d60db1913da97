//! What local reads save a distant reader, and what they cost the writers.

use quorate_check::history::Nanos;
use quorate_types::{Level, NodeId};

use super::{
    Fact, Step, Story, Tone,
    stage::{Stage, Surprise, time},
};
use crate::playground::{
    cluster::{Fault, LEASE, region},
    journal::{Journal, is_slow, median_latency},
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
            action: "We restart the members with `--local-reads`. A member still asks the leader while a write is on \
                     its way, so we also write less often.",
        },
        Step { title: "Kill a reader", action: "We kill a follower that holds a lease." },
    ],
    lesson: "Turn local reads on where reads far outnumber writes. Every write then waits for each such member, \
             and for one lease if it dies.",
    play: |stage| Box::pin(play(stage)),
};

/// The leader of every step. The latency of a write depends on the leader's region, so only writes at the same leader
/// can be compared. From Oregon, the farthest member is twice as far as the nearest majority.
const LEADER: NodeId = 2;

/// The number of reads that a step times.
const SAMPLES: usize = 7;

/// How often the story kills a reader. A lease that is about to end delays no write noticeably.
const ATTEMPTS: usize = 4;

/// The `lease` reads of a member far from the leader, and the writes at the same time.
struct Measured {
    reader: NodeId,
    /// How many of the [`SAMPLES`] reads the member answered alone.
    local_reads: usize,
    /// The median latencies.
    read: Nanos,
    write: Nanos,
}

async fn play(stage: Stage<'_>) -> Result<(), Surprise> {
    let before = measure(stage, |_| true).await?;
    let text = format!(
        "Member {} in {} must ask the leader in {} for every `lease` read. A write needs only the nearest majority.",
        before.reader,
        region(before.reader),
        region(LEADER),
    );
    let before = before.facts("read via the leader", "write");
    stage.tell(text, before.to_vec()).await;

    stage.set_local_reads(true).await?;
    let after = measure(stage, |measured| measured.local_reads > SAMPLES / 2).await?;
    let text = format!(
        "Member {} in {} answered {} of {SAMPLES} reads from its own lease, which the grid marks as local. Each write \
         now waits for the farthest member.",
        after.reader,
        region(after.reader),
        after.local_reads,
    );
    stage.tell(text, [before, after.facts("local read", "write with local reads")].concat()).await;

    let since = stage.now();
    let (reader, stall) = kill_reader(stage).await?;
    let text = format!(
        "The leader could not know whether member {reader} still answers reads, so a write waited for its lease to end."
    );
    let stale = stage.tally(Level::Lease, since).fact(Level::Lease);
    let stale = Fact { label: "`lease` in this step".to_owned(), ..stale };
    stage.tell(text, vec![Fact::new("longest write", time(stall), Tone::Stale), stale]).await;
    Ok(())
}

/// Puts the members into three regions, and waits until the latest calls are `wanted`.
async fn measure(stage: Stage<'_>, wanted: fn(&Measured) -> bool) -> Result<Measured, Surprise> {
    stage.inject(Fault::Regions).await?;
    stage.settle_with_leader(LEADER).await?;
    let reader = stage.far_from(LEADER);

    let since = stage.now();
    let latest = |journal: &Journal| {
        let answered =
            journal.reads_in((Level::Lease.name(), reader), since).filter(|read| read.operation.is_ok());
        let reads: Vec<_> = answered.rev().take(SAMPLES).collect();
        let oldest = reads.get(SAMPLES - 1)?;
        Some(Measured {
            reader,
            local_reads: reads.iter().filter(|read| read.is_local).count(),
            read: median_latency(reads.iter().map(|read| &read.operation))?,
            write: median_latency(journal.counter_writes_since(oldest.operation.call))?,
        })
    };
    let what = format!("the expected `lease` reads at member {reader}");
    stage.until(&what, |journal| latest(journal).filter(wanted)).await
}

/// Kills a distant follower that holds a lease. Returns it, and the latency of the write that waited for it.
async fn kill_reader(stage: Stage<'_>) -> Result<(NodeId, Nanos), Surprise> {
    let lease = LEASE.as_nanos() as Nanos;
    for _ in 0..ATTEMPTS {
        let reader = stage.far_from(stage.settle().await?);
        stage.read(Level::Lease, reader, stage.now(), |read| read.is_local).await?;

        let since = stage.now();
        stage.inject(Fault::Kill { member: reader }).await?;
        let stall = |journal: &Journal| {
            journal.acknowledged().filter(|write| write.at > since + lease)?;
            let writes = journal.counter_writes_since(since.saturating_sub(lease));
            let slow = writes.filter(|write| write.ret > since && is_slow(write));
            Some(slow.map(|write| write.ret - write.call).max())
        };
        if let Some(stall) = stage.until("writes to resume", stall).await? {
            return Ok((reader, stall));
        }
    }
    Err(Surprise(format!("A reader was killed {ATTEMPTS} times, but no write was slow.")))
}

impl Measured {
    fn facts(&self, read: &str, write: &str) -> [Fact; 2] {
        [Fact::new(read, time(self.read), Tone::Plain), Fact::new(write, time(self.write), Tone::Plain)]
    }
}
