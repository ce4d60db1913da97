//! Leader election for a three-process service. Prints how long a failover takes.
//!
//! `cargo run --release --example leader`
//!
//! This program spawns three copies of itself as `leader serve NAME ENDPOINTS`. The leader publishes its
//! address, and this program observes the election. It sends SIGTERM to the first leader, which resigns. It
//! then sends SIGKILL to the second leader, whose lease has to expire before another process can take over.

use std::{
    error::Error,
    process::{Child, Command},
    time::{Duration, Instant},
};

use futures::StreamExt;
use quorate::Client;
use quorate::recipes::{LockOptions, Recipes, election::LeaderStream};
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

#[path = "common/mod.rs"]
mod common;

const ELECTION: &str = "service/leader";
const TTL: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", name, endpoints] => serve(name, endpoints).await,
        _ => measure_failovers().await,
    }
}

/// Runs one process of the service until it is terminated or loses leadership.
async fn serve(name: &str, endpoints: &str) -> Result<(), Box<dyn Error>> {
    let client = Client::connect(endpoints.split(','))?;
    let mut terminated = signal(SignalKind::terminate())?;
    let stop = async {
        terminated.recv().await;
    };
    // Unlike `client.elect(…)`, this call reacts to SIGTERM by withdrawing the candidacy before it returns.
    let options = LockOptions { ttl: TTL, value: name.to_owned().into(), ..LockOptions::new(ELECTION) };
    let leadership = match client.campaign_until(options, stop).await {
        Ok(leadership) => leadership,
        Err(quorate::Error::Deadline { .. }) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    // A real service would do its work here, with `.guarded(&leadership)` on every write that only
    // the leader may make.
    let lost = leadership.lost();
    tokio::select! {
        _ = terminated.recv() => leadership.resign().await?,
        () = lost.cancelled() => eprintln!("{name} is no longer the leader"),
    }
    Ok(())
}

/// The processes of the service, by address. Dropping this value kills them.
struct Service(Vec<(&'static str, Child)>);

impl Service {
    fn start(endpoints: &str) -> Result<Service, Box<dyn Error>> {
        let mut service = Service(Vec::new());
        for name in ["10.0.0.1:8080", "10.0.0.2:8080", "10.0.0.3:8080"] {
            let child = Command::new(std::env::current_exe()?).args(["serve", name, endpoints]).spawn()?;
            service.0.push((name, child));
        }
        Ok(service)
    }

    fn signal(&self, name: &str, signal: Signal) -> Result<(), Box<dyn Error>> {
        let (_, child) = self.0.iter().find(|(other, _)| *other == name).ok_or("unknown process")?;
        Ok(kill_process(Pid::from_child(child), signal)?)
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        for (_, child) in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

async fn measure_failovers() -> Result<(), Box<dyn Error>> {
    let cluster = common::LocalCluster::start().await?;
    let client = Client::connect(cluster.endpoints.clone())?;
    let mut leaders = client.observe(ELECTION, 0).await?;
    let service = Service::start(&cluster.endpoints.join(","))?;
    let first = next_leader(&mut leaders).await?;
    println!("{first} is the leader");

    let began = Instant::now();
    service.signal(&first, Signal::TERM)?;
    let second = next_leader(&mut leaders).await?;
    println!("{first} was terminated and resigned: {second} took over after {:.0?}", began.elapsed());

    let began = Instant::now();
    service.signal(&second, Signal::KILL)?;
    let third = next_leader(&mut leaders).await?;
    println!("{second} was killed: {third} took over after {:.2?} ({TTL:?} lease)", began.elapsed());
    Ok(())
}

/// Waits for the next leader and returns its address.
async fn next_leader(leaders: &mut LeaderStream) -> Result<String, Box<dyn Error>> {
    while let Some(change) = leaders.next().await {
        if let Some(leader) = change?.leader {
            return Ok(String::from_utf8_lossy(&leader.value).into_owned());
        }
    }
    Err("the leader stream ended".into())
}
