//! A periodic job that runs on one of three machines, at most once per period, even when a machine
//! fails.
//!
//! `cargo run --release --example cron`
//!
//! Every machine runs the same scheduler. An election decides which machine runs the job. Before each run,
//! the leader claims the period in a transaction that succeeds only if the period is still unclaimed and the
//! machine is still the leader. As a result, no period runs twice, even during a leadership change.

use std::{error::Error, time::Duration};

use quorate::{Client, Compare, Leadership, Op, testing::Cluster};
use tokio::{sync::mpsc, task::AbortHandle};

/// The key that holds the last claimed period.
const LAST_PERIOD: &str = "cron/report/last";
const PERIOD: Duration = Duration::from_millis(500);
const PERIODS: u64 = 12;
/// The period after which the machine running the job is made to fail.
const FAILS_AFTER: u64 = 5;

/// A period, and the machine that ran the job in it.
type JobRun = (u64, &'static str);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::start(3).await?;
    let (report, mut runs) = mpsc::channel::<JobRun>(16);
    let mut machines: Vec<(&'static str, AbortHandle)> = Vec::new();
    for name in ["machine a", "machine b", "machine c"] {
        let (client, report) = (cluster.client(), report.clone());
        let scheduler = async move {
            loop {
                if let Err(error) = schedule(&client, name, &report).await {
                    println!("{name}: {error}; campaigning again");
                }
            }
        };
        machines.push((name, tokio::spawn(scheduler).abort_handle()));
    }
    for expected in 1..=PERIODS {
        let (period, name) = runs.recv().await.ok_or("all schedulers have stopped")?;
        println!("period {period:>2}: the job runs on {name}");
        assert_eq!(period, expected, "each period runs once, in order");
        if period == FAILS_AFTER {
            let (_, machine) = machines.iter().find(|(other, _)| *other == name).ok_or("unknown machine")?;
            machine.abort();
            println!("           {name} fails");
        }
    }
    println!("{PERIODS} periods: each ran once and none was skipped");
    Ok(())
}

/// Waits until this machine is elected, then runs the job once per period until it loses leadership.
async fn schedule(
    client: &Client,
    name: &'static str,
    report: &mpsc::Sender<JobRun>,
) -> Result<(), quorate::Error> {
    let leadership = client.elect("locks/report").ttl(Duration::from_secs(2)).value(name).await?;
    println!("{name} is the leader, epoch {}", leadership.token());
    let lost = leadership.lost();
    loop {
        tokio::select! {
            () = lost.cancelled() => return Ok(()),
            () = tokio::time::sleep(PERIOD) => {}
        }
        let last = last_period(client).await?;
        if claim(client, &leadership, last).await? && report.send((last + 1, name)).await.is_err() {
            return Ok(());
        }
    }
}

/// Reads the last claimed period, or 0 if there is none.
async fn last_period(client: &Client) -> Result<u64, quorate::Error> {
    let answer = client.get(LAST_PERIOD).await?;
    Ok(answer.value().and_then(|value| std::str::from_utf8(value).ok()?.parse().ok()).unwrap_or(0))
}

/// Claims the period after `last`. Returns false if another machine has claimed it. Fails with `LockLost` if
/// this machine is no longer the leader.
async fn claim(client: &Client, leadership: &Leadership<Client>, last: u64) -> Result<bool, quorate::Error> {
    let unclaimed = match last {
        0 => Compare::missing(LAST_PERIOD),
        last => Compare::value(LAST_PERIOD, last.to_string()),
    };
    let claim = Op::put(LAST_PERIOD, (last + 1).to_string());
    let answer = client.txn().when(unclaimed).then(claim).guarded(leadership).await?;
    Ok(answer.result.succeeded)
}
