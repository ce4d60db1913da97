//! The one assumption of `lease`, and what happens without it.

use quorate_types::Level;

use super::{
    Fact, Step, Story, Tone,
    stage::{Deposed, Stage, Surprise, code, fact, has_failed, is_current, is_stale, time},
};
use crate::playground::{
    cluster::Fault,
    journal::{Journal, Read, SECOND},
    judge::Counts,
};

pub const STORY: Story = Story {
    id: "slow-clock",
    title: "A slow clock",
    teaser: "Make `lease` return stale data.",
    unfolds: None,
    steps: &[
        Step {
            title: "Slow the leader's clock",
            action: "The leader answers `lease` reads alone for 0.8 s after hearing from a majority. We make its \
                     clock ten times too slow.",
        },
        Step {
            title: "Cut it off",
            action: "We cut the leader off. Watch how slowly the ring of its lease runs down.",
        },
        Step {
            title: "Ask the checker",
            action: "The checker compares every answer with every acknowledged write.",
        },
    ],
    lesson: "Choose `lease` to save a round trip at the leader, but only if you trust your clocks. `linearizable` \
             trusts no clock.",
    play: |stage| Box::pin(play(stage)),
};

const LEVELS: [Level; 2] = [Level::Linearizable, Level::Lease];

async fn play(stage: Stage<'_>) -> Result<(), Surprise> {
    let member = stage.settle().await?;
    let slowed = stage.now();
    stage.inject(Fault::SlowClock { member }).await?;
    stage.read(Level::Lease, member, slowed + SECOND, is_current).await?;
    let facts = LEVELS.map(|level| stage.tally(level, slowed).fact(level));
    stage
        .tell(
            format!("Member {member} still returned the newest value. Reads since its clock slowed:"),
            facts.to_vec(),
        )
        .await;

    let Deposed { member, since, stale_read } = depose(stage).await?;
    let refused = stage.read(Level::Linearizable, member, stale_read.operation.call, has_failed).await?;
    let latest = stage.read(Level::Lease, member, since, is_stale).await?;
    let text = format!(
        "The others elected a new leader and wrote on. {} after the cut, member {member} still trusted its lease:",
        time(latest.operation.call - since)
    );
    stage.tell(text, vec![fact(&refused), fact(&latest)]).await;

    wait_for_finding(stage).await?;
    let text = "It caught the stale `lease` reads, and blames the clock, because `lease` states that assumption. So far:";
    stage.tell(text.to_owned(), LEVELS.map(|level| verdict(level, counts(stage, level))).to_vec()).await;
    Ok(())
}

/// Cuts off a leader whose clock is slow, and waits for a stale `lease` read.
async fn depose(stage: Stage<'_>) -> Result<Deposed, Surprise> {
    stage.cut_off_leader(Level::Lease, |member| Some(Fault::SlowClock { member })).await
}

/// Waits until the checker has found stale `lease` reads. If the journal no longer has any, because the user has
/// started over, this causes new ones.
async fn wait_for_finding(stage: Stage<'_>) -> Result<(), Surprise> {
    let is_evidence = |read: &Read| read.operation.level == Some(Level::Lease) && is_stale(read);
    let is_found = |journal: &Journal| {
        if !journal.reads_since(0).any(is_evidence) {
            return Some(false);
        }
        (counts(stage, Level::Lease).excused > 0).then_some(true)
    };

    while !stage.until("the checker's finding", is_found).await? {
        stage.heal().await?;
        depose(stage).await?;
    }
    Ok(())
}

fn counts(stage: Stage<'_>, level: Level) -> Counts {
    stage.playground.judge.ruling().levels.get(level.name()).copied().unwrap_or_default()
}

fn verdict(level: Level, Counts { reads, stale, .. }: Counts) -> Fact {
    Fact::new(
        code(level),
        format!("{stale} of {reads} stale"),
        if stale == 0 { Tone::Good } else { Tone::Wrong },
    )
}
