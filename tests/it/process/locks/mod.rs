//! Locks and elections on real processes: hand-overs while members are killed, the
//! command line, and the gRPC services.

mod alerts;
mod busy;
pub mod calls;
mod candidate;
mod command;
mod deadline;
mod ends;
mod full;
mod handover;
mod health;
mod http;
mod job;
mod leftovers;
mod listing;
mod losses;
mod once;
mod overwritten;
mod sigterm;
mod terminal;
mod waits;
mod wire;
