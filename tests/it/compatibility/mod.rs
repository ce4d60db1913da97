//! The two promises of compatibility (CONTRIBUTING.md): what a release stored opens in every later one, and
//! the last release's clients and scripts keep working. `tests/upgrade` checks its Rust programs.
//!
//! `releases/` holds what each release wrote and reported. `record` produces it, and the tests compare this
//! build with it.

mod contents;
mod first_release;
mod members;
mod mixed_clients;
mod names;
mod newer_formats;
mod record;
mod release;
mod replicas;
mod rolling_upgrade;
mod rotation;
mod split_delete;
mod stored_data;
mod users;
