//! What a program that embeds Quorate uses beside the requests, and requests of several steps under faults.

mod busy_key;
mod cluster;
mod conflicts;
mod errors;
mod exactly_once;
mod failed_starts;
mod faults;
mod follower_watch;
mod internals;
mod lease_ids;
mod lifecycle;
mod local_reads;
mod mirror;
mod parked;
mod private;
mod programs;
mod server;
mod service;
mod states;
mod vacated_leases;
mod waiting;
mod weak_reads;
mod working_directory;

use crate::support::embedded::start;
