//! Tests that start the program: members and commands as real processes.

mod backup;
mod basic;
mod bench;
mod chaos;
mod check;
mod cli;
mod deploy;
mod end;
mod exactly_once;
mod leases;
mod locks;
mod log;
mod members;
mod one_cluster;
mod overload;
mod pages;
mod private;
mod recency;
mod runbook;
mod slow_links;
mod snapshot;
mod tls;
mod torture;
mod trace;
mod ttl;
mod watch;
