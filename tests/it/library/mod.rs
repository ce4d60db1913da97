//! What a program that embeds Quorate uses beside the requests, and requests of several steps under faults.

mod cluster;
mod faults;
mod local_reads;
mod programs;
mod server;
mod service;
mod vacated_leases;

use crate::support::embedded::start;
