//! Tests of the adapters to openraft, and of its known hazards.

mod hazards;
mod log_store;
mod openraft_suite;
