//! What each level does at a leader that has lost its majority.

use quorate_types::Level;

use super::{
    Step, Story,
    stage::{Deposed, Stage, Surprise, fact, has_failed, is_current, is_stale, time},
};

pub const STORY: Story = Story {
    id: "cut-off",
    title: "The leader is cut off",
    teaser: "Some levels refuse, others go stale.",
    unfolds: Some("leader-local"),
    steps: &[
        Step {
            title: "Look at the leader",
            action: "The cluster is healthy. We read at the leader, at four levels.",
        },
        Step {
            title: "Cut it off",
            action: "We cut the leader's links to the other members. Its clients can still reach it.",
        },
        Step { title: "Heal the network", action: "We restore the links." },
    ],
    lesson: "A member that is cut off can be right or available, not both. Choose `linearizable` if an old answer \
             does harm, and `eventual` if no answer is worse.",
    play: |stage| Box::pin(play(stage)),
};

const LEVELS: [Level; 4] = [Level::Linearizable, Level::Lease, Level::Eventual, Level::LeaderLocal];

async fn play(stage: Stage<'_>) -> Result<(), Surprise> {
    let began = stage.now();
    let leader = stage.settle().await?;
    let mut facts = Vec::new();
    for level in LEVELS {
        facts.push(fact(&stage.read(level, leader, began, is_current).await?));
    }
    stage.tell(format!("Member {leader} leads, and no level missed a write."), facts).await;

    let Deposed { member, since, stale_read } = stage.cut_off_leader(Level::LeaderLocal, |_| None).await?;
    let (successor, outage) = stale_read
        .missed
        .as_ref()
        .map_or((0, 0), |missed| (missed.first.by, missed.first.at.saturating_sub(since)));
    let deposed = stale_read.operation.call;
    let reads = [
        stage.read(Level::Linearizable, member, deposed, has_failed).await?,
        stage.read(Level::Lease, member, deposed, has_failed).await?,
        stage.read(Level::Eventual, member, deposed, is_stale).await?,
        stage.read(Level::LeaderLocal, member, deposed, is_stale).await?,
    ];
    let text = format!(
        "The majority went on: after {}, member {successor} led and acknowledged writes. Member {member} still believes \
         that it leads, and answered:",
        time(outage)
    );
    stage.tell(text, reads.iter().map(fact).collect()).await;

    stage.heal().await?;
    let healed = stage.now();
    let current = stage.read(Level::Linearizable, member, healed, is_current).await?;
    let text = format!(
        "Member {member} was current again after {}. The checker's verdict below counts the stale reads.",
        time(current.operation.ret - healed)
    );
    stage.tell(text, Vec::new()).await;
    Ok(())
}
