//! The latency of each level, near and far.

use quorate_check::history::Nanos;
use quorate_types::{Level, NodeId};

use super::{
    Fact, Step, Story, Tone,
    stage::{Stage, Surprise, code, time},
};
use crate::playground::{
    cluster::{Fault, region},
    journal::{Journal, median_latency},
};

pub const STORY: Story = Story {
    id: "cost",
    title: "What does consistency cost?",
    teaser: "Time each level in three regions.",
    unfolds: None,
    steps: &[
        Step {
            title: "Start side by side",
            action: "All members share one machine. We time reads at the leader.",
        },
        Step {
            title: "Move to three regions",
            action: "The links now have the delays of an ocean and a continent. We time the same reads.",
        },
        Step {
            title: "Read far from the leader",
            action: "A program in another region reads at its own member.",
        },
    ],
    lesson: "`linearizable` costs a round trip everywhere. `lease` saves it at the leader. `eventual` saves it \
             everywhere, but may be behind.",
    play: |stage| Box::pin(play(stage)),
};

const LEVELS: [Level; 3] = [Level::Linearizable, Level::Lease, Level::Eventual];

/// The number of reads whose median is reported.
const SAMPLES: usize = 7;

async fn play(stage: Stage<'_>) -> Result<(), Surprise> {
    let leader = stage.settle().await?;
    let latencies = measure(stage, leader).await?;
    let slowest = time(latencies.into_iter().max().unwrap_or_default());
    stage
        .tell(
            format!("At the leader, member {leader}, even the slowest level took {slowest}."),
            facts(latencies),
        )
        .await;

    stage.inject(Fault::Regions).await?;
    let leader = stage.settle().await?;
    let latencies @ [linearizable, lease, _] = measure(stage, leader).await?;
    let text = format!(
        "At the leader, member {leader} in {}, `linearizable` took {}, because another region must confirm it. \
         `lease` asks nobody, and took {}.",
        region(leader),
        time(linearizable),
        time(lease),
    );
    stage.tell(text, facts(latencies)).await;

    // The user may have ended the delays.
    stage.inject(Fault::Regions).await?;
    let leader = stage.settle().await?;
    let far = stage.far_from(leader);
    let latencies @ [_, lease, eventual] = measure(stage, far).await?;
    let text = format!(
        "At member {far} in {}, `lease` must ask the leader too, and took {}. `eventual` took {}.",
        region(far),
        time(lease),
        time(eventual),
    );
    stage.tell(text, facts(latencies)).await;
    Ok(())
}

/// Returns the median latency of each of [`LEVELS`] at a member, from now on.
async fn measure(stage: Stage<'_>, member: NodeId) -> Result<[Nanos; 3], Surprise> {
    let since = stage.now();
    let median = |journal: &Journal, level: Level| {
        let answered =
            || journal.reads_in((level.name(), member), since).filter(|read| read.operation.is_ok());
        median_latency(answered().map(|read| &read.operation)).filter(|_| answered().count() >= SAMPLES)
    };
    let all = |journal: &Journal| {
        let [linearizable, lease, eventual] = LEVELS.map(|level| median(journal, level));
        Some([linearizable?, lease?, eventual?])
    };
    stage.until(&format!("answers from member {member}"), all).await
}

fn facts(latencies: [Nanos; 3]) -> Vec<Fact> {
    LEVELS
        .into_iter()
        .zip(latencies)
        .map(|(level, latency)| Fact::new(code(level), time(latency), Tone::Plain))
        .collect()
}
