//! Helpers for the process tests: clusters of real `quorate serve` processes, proxies between them,
//! load generators and polling. Tests should poll for a condition with a deadline rather than sleep
//! for a fixed time.

pub mod cli;
pub mod cluster;
pub mod embedded;
pub mod http;
pub mod idle_time;
pub mod load;
pub mod locks;
pub mod members;
pub mod memory_limit;
pub mod needs;
pub mod node;
pub mod ports;
pub mod repository;
pub mod volume;

use std::{
    env, fs,
    path::Path,
    str::FromStr,
    time::{Duration, Instant},
};

use quorate::Error;
use rand::{SeedableRng, rngs::StdRng};

/// Deadline for anything that is normally quick. It is generous because test machines are loaded.
pub const SOON: Duration = Duration::from_secs(30);

/// A timeout or time to live that never runs out in a test. Code that wrongly waits for it misses [`SOON`].
pub const NEVER: Duration = Duration::from_secs(3600);

/// A wait that a test lets run out. It leaves a busy machine the time for a write and a read.
pub const A_WHILE: Duration = Duration::from_secs(3);

/// Repeats a read for as long as the member finds no quorum. With the default timeouts, a short stall is enough for that.
pub async fn with_quorum<T>(mut read: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
    eventually("a quorum", SOON, async || match read().await {
        Err(error @ (Error::NoQuorum | Error::NoLeader)) => Err(error.to_string()),
        answer => Ok(answer),
    })
    .await
}

/// Polls `condition` until it returns a value. Panics with `what` and the last error after `limit`.
pub async fn eventually<T>(
    what: &str,
    limit: Duration,
    mut condition: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let start = Instant::now();
    loop {
        match condition().await {
            Ok(value) => return value,
            Err(why) if start.elapsed() > limit => panic!("{what}: timed out after {limit:?}: {why}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Reads a number from the environment, so that long runs can override a default.
pub fn setting<T: FromStr>(name: &str, default: T) -> T {
    match env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) => default,
    }
}

/// Creates a random number generator and prints its seed. Set `QUORATE_SEED` to reproduce a run's choices.
pub fn random() -> StdRng {
    let seed = setting("QUORATE_SEED", rand::random::<u64>());
    println!("QUORATE_SEED={seed} reproduces this run's random choices");
    StdRng::seed_from_u64(seed)
}

/// Overwrites the middle of every file below `dir`, as a failing disk might. Returns the number of
/// damaged files.
pub fn damage_files_below(dir: &Path) -> usize {
    let mut damaged = 0;
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            damaged += damage_files_below(&path);
            continue;
        }
        let mut bytes = fs::read(&path).expect("a readable file");
        let (start, end) = (bytes.len() / 4, bytes.len() / 4 * 3);
        bytes[start..end].fill(0xa5);
        fs::write(&path, bytes).expect("a writable file");
        damaged += usize::from(start < end);
    }
    damaged
}
