//! The requests that a [`Node`](crate::Node) serves. Each combines the member's parts, and no part knows about this module.
//!
//! | requests | module |
//! |---|---|
//! | what the member's state means for any of them | `state` |
//! | get, put, delete and compact | `backend` and `range` |
//! | the steps that all writes share | `write` |
//! | transactions, and answers of any size | `txn`, `pairs` and `scan` |
//! | watches | `watches` and `future_start` |
//! | leases and sessions | `leases`, `lease_ids` and `leased_txn` |
//! | a client's wait for a lock | `locks` |
//! | membership changes | `members` and `log_format` |
//! | defragmentation and hashes | `maintenance` |
//! | what only etcd's API has | `etcd` |

mod backend;
mod etcd;
mod future_start;
pub mod lease_ids;
mod leased_txn;
pub mod leases;
mod locks;
mod log_format;
pub mod maintenance;
mod members;
pub mod pairs;
mod range;
mod scan;
mod state;
mod times;
pub mod txn;
pub mod watches;
pub mod write;
