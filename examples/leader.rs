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
use quorate::{
    Client,
    recipes::{Recipes, Tenure, election::LeaderStream},
    testing::Cluster,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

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

/// Runs one process of the service until it is terminated. If it loses the leadership, it campaigns again.
async fn serve(name: &str, endpoints: &str) -> Result<(), Box<dyn Error>> {
    let client = Client::connect(endpoints.split(','))?;
    let mut terminate = signal(SignalKind::terminate())?;
    let terminated = async {
        terminate.recv().await;
    };
    let election = client.elect(ELECTION).value(name).ttl(TTL);
    election.run_until(terminated, async |tenure| work(name, tenure).await).await?;
    Ok(())
}

/// The work of the leader. It is dropped when the leadership ends, and the guard fences a write that is late.
async fn work(name: &str, tenure: Tenure<Client>) -> Result<(), quorate::Error> {
    loop {
        tenure.store().put("service/heartbeat", name).guarded(&tenure).await?;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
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
    let cluster = Cluster::start(3).await?;
    let mut leaders = cluster.client().observe(ELECTION, 0).await?;
    let service = Service::start(&cluster.endpoints().join(","))?;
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
