//! Why a lock alone does not protect data, and how a guard does.

use std::time::Duration;

use quorate_client::ClientBuilder;

use super::{
    Fact, Step, Story, Tone,
    stage::{PATIENCE, Stage, Surprise},
    worker::{self, BALANCE, Deposit, Frozen},
};
use crate::playground::journal::Actor;

pub const STORY: Story = Story {
    id: "paused-holder",
    title: "A lock holder is paused",
    teaser: "Lose an update, then prevent that.",
    unfolds: None,
    steps: &[
        Step {
            title: "Freeze Alice",
            action: "Alice takes a lock to add 10 to a balance. Just before she writes, we freeze her thread, as a \
                     long garbage collection would.",
        },
        Step { title: "Let Bob in", action: "Bob wants to add 50, and waits for the same lock." },
        Step {
            title: "Wake Alice",
            action: "Alice does not know that time has passed. She sends her write.",
        },
        Step {
            title: "Repeat with a guard",
            action: "The same again, but each write now carries its lock's fencing token as a guard.",
        },
    ],
    lesson: "A lock cannot stop a holder that was paused. A guard can: the write carries the lock's token, and the \
             cluster refuses it once the lock is gone.",
    play: |stage| Box::pin(play(stage)),
};

const OPENING_BALANCE: u64 = 100;
const ALICE: Deposit = Deposit { name: "alice", amount: 10, is_guarded: false, ttl: Duration::from_secs(3) };
const BOB: Deposit = Deposit { name: "bob", amount: 50, is_guarded: false, ttl: Duration::from_secs(30) };

async fn play(stage: Stage<'_>) -> Result<(), Surprise> {
    let playground = stage.playground;
    let client = ClientBuilder::new(playground.cluster.endpoints().to_vec()).build()?;
    let mut bank = Actor::new(&playground.journal, "bank", PATIENCE);
    let (key, opening) = (BALANCE.into(), || OPENING_BALANCE.to_string().into());

    stage.settle().await?;
    bank.write(&client, &key, opening()).await?;
    let alice = worker::start(playground, ALICE).await?;
    let mut facts = vec![reads("Alice", &alice)];
    let text = format!("Alice read {} under the lock, and is frozen. Nothing renews her lock.", alice.read);
    stage.tell(text, facts.clone()).await;

    stage.settle().await?;
    let bob = worker::start(playground, BOB).await?;
    facts.push(reads("Bob", &bob));
    facts.push(writes("Bob", bob, BOB).await?.0);
    let balance = worker::balance(&mut bank, &client).await?;
    stage
        .tell(format!("Alice's lock expired, so Bob got it. The balance is {balance}."), facts.clone())
        .await;

    stage.settle().await?;
    let (fact, is_applied) = writes("Alice", alice, ALICE).await?;
    facts.push(Fact { tone: if is_applied { Tone::Wrong } else { fact.tone }, ..fact });
    stage.tell(conclusion(is_applied, worker::balance(&mut bank, &client).await?), facts).await;

    stage.settle().await?;
    bank.write(&client, &key, opening()).await?;
    let alice = worker::start(playground, Deposit { is_guarded: true, ..ALICE }).await?;
    let bob = worker::start(playground, Deposit { is_guarded: true, ..BOB }).await?;
    let mut facts = vec![reads("Alice", &alice), reads("Bob", &bob), writes("Bob", bob, BOB).await?.0];
    let (fact, is_applied) = writes("Alice", alice, ALICE).await?;
    facts.push(fact);
    stage.tell(conclusion(is_applied, worker::balance(&mut bank, &client).await?), facts).await;
    Ok(())
}

fn reads(name: &str, worker: &Frozen) -> Fact {
    Fact::new(format!("{name} locks, token {}", worker.token), format!("reads {}", worker.read), Tone::Plain)
}

/// Wakes a worker. Returns what happened, and whether its write was applied.
async fn writes(name: &str, worker: Frozen, deposit: Deposit) -> Result<(Fact, bool), Surprise> {
    let label = format!("{name} writes {}", worker.read + deposit.amount);
    let is_applied = worker.wake().await?;
    let (result, tone) = if is_applied { ("applied", Tone::Good) } else { ("refused", Tone::Failed) };
    Ok((Fact::new(label, result, tone), is_applied))
}

fn conclusion(is_late_write_applied: bool, balance: u64) -> String {
    let consequence = match (is_late_write_applied, balance.checked_sub(OPENING_BALANCE)) {
        (true, Some(gain)) if gain == ALICE.amount => " Bob's deposit is lost, and nobody got an error.",
        (false, Some(gain)) if gain == BOB.amount => " Nothing is lost, and Alice knows that she must retry.",
        _ => "",
    };
    let write = if is_late_write_applied { "was applied" } else { "was refused with `lock_lost`" };
    format!("Alice's late write {write}, and the balance is {balance}.{consequence}")
}
