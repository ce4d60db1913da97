//! Shows why a lock alone does not protect data, and how a fencing guard does.
//!
//! `cargo run --release --example paused_holder`
//!
//! Worker 1 takes a lock, reads a balance, and is paused (SIGSTOP) before it writes the new balance. A
//! debugger, a garbage collector or a suspended laptop can have the same effect. Worker 1's lease expires,
//! and worker 2 takes the lock and adds 50. Then worker 1 resumes and writes its stale result.
//!
//! The program runs this scenario twice. Without a guard, the late write overwrites worker 2's update. With
//! the lock as a guard, the late write fails with `LockLost`. The workers are copies of this program, started
//! as `paused_holder work …`.

use std::{
    error::Error,
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    time::Duration,
};

use quorate::{Client, testing::Cluster};
use rustix::process::{Pid, Signal, kill_process};

const TTL: Duration = Duration::from_secs(2);

/// The key of the balance that is written with a guard.
const GUARDED: &str = "guarded";
/// The key of the balance that is written without a guard.
const UNGUARDED: &str = "unguarded";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["work", key, amount, endpoints] => work(key, amount.parse()?, endpoints).await,
        _ => demonstrate().await,
    }
}

/// Adds `amount` to a balance under the lock. Waits for a line on standard input between the read
/// and the write.
async fn work(key: &str, amount: u64, endpoints: &str) -> Result<(), Box<dyn Error>> {
    let client = Client::connect(endpoints.split(','))?;
    let lock = client.lock(format!("locks/{key}")).ttl(TTL).await?;
    let balance = balance(&client, key).await? + amount;
    // Checking the lock before the write does not help, because the pause comes after the check.
    assert!(lock.is_held());
    println!("holds the lock (token {}) and wants to write {balance}", lock.token());
    std::io::stdout().flush()?;
    std::io::stdin().lock().read_line(&mut String::new())?;
    let mut put = client.put(key.to_owned(), balance.to_string());
    if key == GUARDED {
        put = put.guarded(&lock);
    }
    match put.await {
        Ok(_) => println!("writes {balance}"),
        Err(error) => println!("is refused: {} ({error})", error.reason().to_uppercase()),
    }
    Ok(())
}

async fn balance(client: &Client, key: &str) -> Result<u64, Box<dyn Error>> {
    let answer = client.get(key.to_owned()).await?;
    let value = answer.value().ok_or("the balance does not exist")?;
    Ok(std::str::from_utf8(value)?.parse()?)
}

/// A worker process. Dropping it kills the process.
struct Worker {
    name: &'static str,
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Worker {
    /// Starts a worker and waits until it holds the lock.
    fn start(name: &'static str, key: &str, amount: &str, endpoints: &str) -> Result<Worker, Box<dyn Error>> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["work", key, amount, endpoints]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).ok_or("the worker has no pipes")?;
        let mut worker = Worker { name, child, input, output: BufReader::new(output) };
        worker.print_line()?;
        Ok(worker)
    }

    /// Lets the worker write its balance.
    fn write(&mut self) -> Result<(), Box<dyn Error>> {
        self.input.write_all(b"\n")?;
        self.print_line()
    }

    /// Waits for the worker's next line of output and prints it.
    fn print_line(&mut self) -> Result<(), Box<dyn Error>> {
        let mut line = String::new();
        self.output.read_line(&mut line)?;
        println!("  {} {}", self.name, line.trim_end());
        Ok(())
    }

    fn signal(&self, signal: Signal) -> Result<(), Box<dyn Error>> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn demonstrate() -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::start(3).await?;
    let client = cluster.client();
    let endpoints = cluster.endpoints().join(",");
    let unguarded = pause_first_worker(&client, UNGUARDED, &endpoints).await?;
    println!("  the balance is {unguarded}: worker 2's deposit of 50 is lost, and no worker noticed\n");
    let guarded = pause_first_worker(&client, GUARDED, &endpoints).await?;
    println!("  the balance is {guarded}: nothing is lost, and worker 1 knows that it must retry");
    assert_eq!((unguarded, guarded), (110, 150));
    Ok(())
}

/// Lets worker 2 write while worker 1 is paused. Returns the final balance.
async fn pause_first_worker(client: &Client, key: &str, endpoints: &str) -> Result<u64, Box<dyn Error>> {
    client.put(key.to_owned(), "100").await?;
    println!("{key}: the balance is 100");
    let mut first = Worker::start("worker 1", key, "10", endpoints)?;
    first.signal(Signal::STOP)?;
    println!("  worker 1 is paused (SIGSTOP); its lease of {TTL:?} expires");
    let mut second = Worker::start("worker 2", key, "50", endpoints)?;
    second.write()?;
    first.signal(Signal::CONT)?;
    println!("  worker 1 resumes (SIGCONT)");
    first.write()?;
    balance(client, key).await
}
