//! Locks and elections on three members in this process: order, exclusion, tokens, faults, and
//! invalid use. `process::locks` covers real processes.

mod abandoned;
mod elections;
mod faults;
pub mod faulty;
mod fixture;
mod guards;
mod leading;
mod locks;
mod long_queues;
mod losses;
mod overwritten;
mod refused_watches;
mod semaphores;
mod wrong_use;
