//! Starts members as processes on this machine, for `quorate cluster`, `quorate torture` and the tests.
//!
//! The caller chooses the addresses, from [`ports`] or of a [`proxy`], and takes three steps for each member:
//!
//! 1. [`Bootstrap`] builds the `serve` command. The caller may add flags, such as those of [`Certificates`].
//! 2. [`Process`] runs the command, with its output in the member's [`MemberDir`].
//! 3. [`wait_ready`] polls the member until it is ready or has exited.

mod bootstrap;
mod certificates;
mod client;
mod group;
mod member_dir;
mod process;
pub mod proxy;
mod ready;

pub use quorate_platform::ports;

pub use self::{
    bootstrap::{Addrs, Bootstrap, ignored_variables},
    certificates::Certificates,
    client::{CLUSTER_ID_VARIABLE, TLS_VARIABLES, client_variables, connect_client},
    group::Group,
    member_dir::MemberDir,
    process::{Process, peak_mib},
    ready::{LaunchError, wait_ready},
};

/// The address on which all members listen.
pub const HOST: &str = "127.0.0.1";
