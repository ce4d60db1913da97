//! The one assumption of `lease`, and what happens without it.

use quorate_types::Level;

use super::{
    Fact, Step, Story, Tone,
    stage::{Deposed, Stage, Surprise, code, fact, has_failed, is_current, is_stale, time},
};
use crate::playground::{cluster::Fault, journal::SECOND, judge::Counts};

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
    let counts =
        |level: Level| stage.playground.judge.ruling().levels.get(level.name()).copied().unwrap_or_default();
    let excused_before = counts(Level::Lease).excused;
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

    let slow = |member| Some(Fault::SlowClock { member });
    let Deposed { member, since, stale_read } = stage.cut_off_leader(Level::Lease, slow).await?;
    let refused = stage.read(Level::Linearizable, member, stale_read.operation.call, has_failed).await?;
    let latest = stage.read(Level::Lease, member, since, is_stale).await?;
    let text = format!(
        "The others elected a new leader and wrote on. {} after the cut, member {member} still trusted its lease:",
        time(latest.operation.call - since)
    );
    stage.tell(text, vec![fact(&refused), fact(&latest)]).await;

    stage
        .until("the checker's finding", |_| (counts(Level::Lease).excused > excused_before).then_some(()))
        .await?;
    let text = "It caught the stale `lease` reads, and blames the clock, because `lease` states that assumption. In all:";
    stage.tell(text.to_owned(), LEVELS.map(|level| verdict(level, counts(level))).to_vec()).await;
    Ok(())
}

fn verdict(level: Level, Counts { reads, stale, .. }: Counts) -> Fact {
    Fact::new(
        code(level),
        format!("{stale} of {reads} stale"),
        if stale == 0 { Tone::Good } else { Tone::Wrong },
    )
}
