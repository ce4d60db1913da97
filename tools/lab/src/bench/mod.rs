//! Measures a cluster under load: `quorate bench`.
//!
//! A run connects, writes the keys that the workload reads, and starts the clients. It counts the
//! operations that start within the measurement window. In a closed loop, each client starts an
//! operation when its previous one completes. In an open loop ([`Load::rate`]), operations are due
//! at fixed times, and their latency is measured from the due time, so that it includes time spent
//! waiting for a slow server. In both modes, the number of clients limits the number of operations
//! in flight.
//!
//! - `options`: what to measure.
//! - `run`: the phases of a run.
//! - `workload`: what the clients do.
//! - `connection`: how operations reach a server: through the Rust client, or as plain gRPC to
//!   Quorate or etcd.
//! - `keys`: the choice of keys and values.
//! - `pace`: when operations start.
//! - `threads`: the client threads.
//! - `recorder`: latencies and errors.
//! - `meter`: CPU time, memory and disk writes of the processes.
//! - `report`, `page`: the results as JSON and HTML.
//! - `noop`: a server without a store, to measure the cost of the transport.
//! - `contrast`: compares the kinds of read, with the same pacing and recording.
//!
//! The clients have their own threads, so that the caller's runtime does not influence the result.
//! Failed operations do not abort a run. They are counted by kind.

mod connection;
pub(crate) mod contrast;
mod keys;
mod meter;
mod noop;
mod options;
mod pace;
mod page;
mod recorder;
mod report;
mod run;
mod threads;
mod workload;

use std::io;

pub use self::{
    noop::{NoopServer, serve_noop},
    options::{Data, Distribution, Driver, Load, Options, Workload},
    page::page,
    recorder::LiveStats,
    report::{Ratio, Report},
    run::{run, run_as},
};
use quorate_types::Error;

/// Why a run could not start.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The options are invalid.
    #[error("{0}")]
    Invalid(String),
    /// An operation on a file, a port, a thread or a process failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation, such as "cannot listen".
        what: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The cluster did not answer.
    #[error("cannot prepare the run: {0}")]
    Call(#[from] Error),
    /// The keys for the workload could not be written. Contains the kind of the error.
    #[error("cannot write the keys that the workload reads: {0}")]
    Load(&'static str),
    /// No etcd member answered. Contains the kind of the last error.
    #[error("no etcd member answered: {0}")]
    Etcd(&'static str),
}

impl BenchError {
    /// Returns whether the error was caused by invalid options.
    pub fn is_usage(&self) -> bool {
        matches!(self, BenchError::Invalid(_) | BenchError::Call(Error::Invalid(_) | Error::Refused { .. }))
    }

    /// Returns a function for `map_err` that adds the attempted operation as context.
    fn io(what: &str) -> impl FnOnce(io::Error) -> BenchError {
        let what = what.to_owned();
        move |source| BenchError::Io { what, source }
    }
}
