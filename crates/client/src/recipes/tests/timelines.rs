//! What the public ways to wait for a lock send, and when they return, on a paused clock.

use std::time::Duration;

use goldenscript::{Argument, Command};
use tokio::{
    runtime::Builder,
    time::{Instant, sleep},
};

use super::cluster::Cluster;
use crate::recipes::{LockOptions, Recipes};

fn duration(text: &str) -> Duration {
    humantime::parse_duration(text).expect("a duration")
}

async fn play(command: &Command) -> String {
    let (mut options, mut stop, mut schedule) = (LockOptions::new("job"), Duration::MAX, Vec::new());
    for argument in &command.args {
        match argument {
            Argument::Positional(state) => schedule.push((Duration::ZERO, state.clone())),
            Argument::KeyValue(key, time) if key == "wait" => options.wait = Some(duration(time)),
            Argument::KeyValue(key, time) if key == "stop" => stop = duration(time),
            Argument::KeyValue(state, from) => schedule.push((duration(from), state.clone())),
            other => panic!("{other} is not an argument"),
        }
    }
    let cluster = Cluster::new(schedule);
    let outcome = match command.name.as_str() {
        "lock" => cluster.lock_until(options, sleep(stop), |_| {}).await.map(|_| "the lock"),
        "lead" => {
            let led = cluster.lead_until(options, sleep(stop), async |_| Ok("the work's result")).await;
            led.map(|output| output.unwrap_or("nothing"))
        }
        other => panic!("{other} is not a command"),
    };
    cluster.note(&match outcome {
        Ok(output) => format!("returns {output}"),
        Err(error) => format!("fails: {error}"),
    });
    let (log, returned) = (cluster.log(), Instant::now());
    sleep(Duration::from_secs(60)).await;
    assert!(cluster.last_renewal() <= Some(returned), "an abandoned entry is still renewed:\n{log}");
    log
}

#[test]
fn timelines() {
    super::run_script("timelines", |command| {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(play(command))
    });
}
