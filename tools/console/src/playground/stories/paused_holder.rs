//! Why a lock alone does not protect data, and how a guard does.

use std::time::Duration;

use futures::TryStreamExt;
use quorate_check::history::FaultKind;
use quorate_client::{Client, ClientBuilder, recipes::Recipes};
use tokio::time::sleep;

use super::{
    Fact, Step, Story, Tone,
    stage::{NotedFault, PATIENCE, Stage, Surprise},
    worker::{self, BALANCE, Deposit, Frozen, LOCK},
};
use crate::{escaped::Escaped, playground::journal::Actor};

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
const ALICE: Deposit = Deposit { name: "Alice", amount: 10, is_guarded: false, ttl: Duration::from_secs(3) };
const BOB: Deposit = Deposit { name: "Bob", amount: 50, is_guarded: false, ttl: Duration::from_secs(30) };

/// How long Bob holds the lock, so that the user sees it.
const WORK_TIME: Duration = Duration::from_secs(1);

async fn play(stage: Stage<'_>) -> Result<(), Surprise> {
    let client = ClientBuilder::new(stage.playground.cluster.endpoints().to_vec()).build()?;
    let actor = Actor::new(&stage.playground.journal, "bank", PATIENCE);
    let bank = Bank { stage, client: &client, actor, facts: Vec::new() };

    stage.set_scene(&[ALICE.name, BOB.name, "Lock", "Balance"]);
    tokio::try_join!(tell(bank), show_lock(stage, &client)).map(drop)
}

async fn tell(mut bank: Bank<'_>) -> Result<(), Surprise> {
    let stage = bank.stage;
    bank.open().await?;
    let (alice, pause) = bank.freeze(ALICE).await?;
    let text = format!("Alice read {} under the lock, and is frozen. Nothing renews her lock.", alice.read);
    stage.tell(text, bank.facts.clone()).await;

    stage.settle().await?;
    let balance = bank.deposit(BOB).await?;
    let text = format!("Alice's lock expired, so Bob got it. The balance is {balance}.");
    stage.tell(text, bank.facts.clone()).await;

    stage.settle().await?;
    let text = bank.wake(alice, pause).await?;
    stage.tell(text, bank.facts.clone()).await;

    stage.settle().await?;
    bank.open().await?;
    let (alice, pause) = bank.freeze(Deposit { is_guarded: true, ..ALICE }).await?;
    bank.deposit(Deposit { is_guarded: true, ..BOB }).await?;
    let text = bank.wake(alice, pause).await?;
    stage.tell(text, bank.facts).await;
    Ok(())
}

/// Shows each holder of the lock, as the cluster reports it.
async fn show_lock(stage: Stage<'_>, client: &Client) -> Result<(), Surprise> {
    let mut changes = client.observe(LOCK, 0).await?;
    while let Some(change) = changes.try_next().await? {
        let held = change.leader.map(|key| format!("{}, token {}", Escaped(key.value), key.create_revision));
        stage.show("Lock", held.unwrap_or_else(|| "free".to_owned()), Tone::Plain);
    }
    Ok(())
}

/// Runs the workers, and shows what they do both in the scene and in the facts.
struct Bank<'a> {
    stage: Stage<'a>,
    client: &'a Client,
    actor: Actor,
    facts: Vec<Fact>,
}

impl<'a> Bank<'a> {
    /// Starts again from the opening balance.
    async fn open(&mut self) -> Result<(), Surprise> {
        self.facts.clear();
        self.actor.write(self.client, &BALANCE.into(), OPENING_BALANCE.to_string().into()).await?;
        self.stage.show("Balance", OPENING_BALANCE, Tone::Plain);
        self.stage.show(BOB.name, "idle", Tone::Plain);
        Ok(())
    }

    /// Lets a worker take the lock and read the balance.
    async fn start(&mut self, deposit: Deposit) -> Result<Frozen, Surprise> {
        self.stage.show(deposit.name, "waits for the lock", Tone::Plain);
        let worker = worker::start(self.stage.playground, deposit).await?;

        let label = format!("{} locks, token {}", deposit.name, worker.token);
        self.facts.push(Fact::new(label, format!("reads {}", worker.read), Tone::Plain));
        Ok(worker)
    }

    /// Starts a worker, and leaves it frozen.
    async fn freeze(&mut self, deposit: Deposit) -> Result<(Frozen, NotedFault<'a>), Surprise> {
        let worker = self.start(deposit).await?;
        self.stage.show(deposit.name, format!("read {}, frozen", worker.read), Tone::Stale);
        let pause = self.stage.note_fault(FaultKind::Pause, &format!("{} frozen", deposit.name), Vec::new());
        Ok((worker, pause))
    }

    /// Lets a worker make its deposit undisturbed. Returns the balance.
    async fn deposit(&mut self, deposit: Deposit) -> Result<u64, Surprise> {
        let worker = self.start(deposit).await?;
        self.stage.show(deposit.name, format!("read {}", worker.read), Tone::Plain);
        sleep(WORK_TIME).await;

        self.write(worker, deposit, Tone::Good).await?;
        let balance = worker::balance(&mut self.actor, self.client).await?;
        self.stage.show("Balance", balance, Tone::Plain);
        Ok(balance)
    }

    /// Wakes Alice, and describes the result.
    async fn wake(&mut self, alice: Frozen, pause: NotedFault<'_>) -> Result<String, Surprise> {
        drop(pause);
        let is_applied = self.write(alice, ALICE, Tone::Wrong).await?;
        let balance = worker::balance(&mut self.actor, self.client).await?;

        if is_applied {
            self.stage.show("Balance", balance, Tone::Wrong);
            self.stage.show(BOB.name, "deposit lost", Tone::Wrong);
        }
        Ok(conclusion(is_applied, balance))
    }

    /// Lets a worker write, and returns whether the write was applied. If it was, it is shown in `applied_tone`.
    async fn write(
        &mut self,
        worker: Frozen,
        deposit: Deposit,
        applied_tone: Tone,
    ) -> Result<bool, Surprise> {
        let value = worker.read + deposit.amount;
        let is_applied = worker.wake().await?;

        let (result, tone) = if is_applied { ("applied", applied_tone) } else { ("refused", Tone::Failed) };
        self.stage.show(deposit.name, format!("write of {value} {result}"), tone);
        self.facts.push(Fact::new(format!("{} writes {value}", deposit.name), result, tone));
        Ok(is_applied)
    }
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
