//! The requests that a [`Node`](crate::Node) serves. Each combines the member's parts, and no part knows about this module.
//!
//! | requests | module |
//! |---|---|
//! | what the member's state means for any of them | `state` |
//! | get, put, delete and compact | `kv` and `range` |
//! | the steps that all writes share | `write`, and `exactly_once` for those of the embedding program |
//! | the steps that all reads share | `proof` |
//! | transactions, and answers of any size | `txn`, `pairs` and `scan` |
//! | watches | `watches` and `future_start` |
//! | leases and sessions | `leases` and `lease_ids` |
//! | a client's wait for a lock | `locks` |
//! | membership changes | `members` and `log_format` |
//! | defragmentation and hashes | `maintenance` |
//! | what only etcd's API has | `etcd` |

mod etcd;
mod exactly_once;
mod future_start;
mod kv;
mod lease_ids;
pub mod leases;
mod locks;
mod log_format;
pub mod maintenance;
mod members;
pub mod pairs;
mod proof;
mod range;
mod scan;
mod state;
mod times;
pub mod txn;
pub mod watches;
mod write;
