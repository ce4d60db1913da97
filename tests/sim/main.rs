//! A deterministic simulator for whole clusters in one process. A single seed determines time,
//! network, disks and all random choices.
//!
//! With no arguments, or when invoked by a test runner, this binary acts as a test harness. It runs
//! every scenario, the corpus of seeds that once failed, the known bugs, and a fixed set of seeds.
//! With `run`, `sweep` or `mutants` it is the tool behind `make sim`, `make sweep` and `make
//! mutants`. See `--help`.
//!
//! The node, the server and the client are production code. The simulator replaces time and the
//! network (turmoil), the disk under the Raft log and the storage engine, each member's clock, and
//! all randomness. Only one simulation can run in a process at a time, because tokio's task ids are
//! process-wide and determine the order of events in a crash.
//!
//! Modules: `world` has the members with their disks, clocks and network, and the trace. `nemesis`
//! injects faults. `workload` runs clients and records what they observe. `invariants` checks the
//! recorded history. `scenarios` are scripted runs for known hazards. `gallery` tests that each
//! known bug is caught. `run` executes one seed, and `sweep` executes many. `replicas`
//! simulates members that manage their membership themselves, and `limits` members with tiny limits.
//! `sizing` measures latencies, and `round_trips` bounds them under load. `failover` bounds the pauses
//! after a fault. `suite` lists the tests.
#![allow(clippy::unwrap_used)]

#[cfg(not(tokio_unstable))]
compile_error!("RUSTFLAGS overrides the flags in .cargo/config.toml: add `--cfg tokio_unstable` to it");

mod failover;
mod gallery;
mod invariants;
mod limits;
mod nemesis;
mod replicas;
mod round_trips;
mod run;
mod scenarios;
mod sizing;
mod suite;
mod sweep;
mod tool;
mod workload;
mod world;

/// mimalloc speeds up simulations, which allocate heavily and free the memory on the same thread.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    tool::main()
}
