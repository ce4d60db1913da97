//! The environment: clock, network and randomness. The rest of the code gets them from an [`Env`],
//! so that the simulator can replace them and control time, faults and every random choice.
//!
//! Disk access is not included: the log and the storage engine have their own traits.

mod blocking;
mod clock;
mod dialer;
mod failures;
mod handshake;
mod listen;
mod lookups;
mod net;
mod pause;
mod simulation;
mod skew;
mod slow_disk;
mod srv;

use std::sync::Arc;

pub use self::blocking::{Blocking, BlockingError, blocking};
pub use self::clock::{Clock, Moment, SystemClock};
pub use self::dialer::Dialer;
pub use self::failures::is_machine_failure;
pub use self::listen::{BACKLOG, bind_any};
pub use self::net::{BoxIo, CONNECT_TIMEOUT, Incoming, Listener, Net, Tcp};
pub use self::net::{LOOKUP_UNFINISHED, connect_within, resolve_within};
pub use self::pause::{pausable, pause, resume};
pub use self::simulation::{is_simulated, random, simulate};
pub use self::skew::{CLOCK_VARIABLE, follow_clock_file, skewed, to_machine_time};
pub use self::slow_disk::{DISK_VARIABLE, delay_sync, follow_disk_file};
pub use self::srv::{check_srv_name, srv_name};

/// The public path of this module, by which users filter the log.
const LOG_TARGET: &str = "quorate_client::env";

/// A clock, a network and a source of random numbers. Cheap to clone.
#[derive(Clone)]
pub struct Env {
    clock: Arc<dyn Clock>,
    net: Arc<dyn Net>,
    random: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl Env {
    /// The environment for production: the machine's clock, TCP and random numbers.
    pub fn real() -> Env {
        Env::new(Arc::new(SystemClock), Arc::new(Tcp), Arc::new(simulation::random_of_process()))
    }

    /// Builds an environment from a custom clock, network and random number source.
    pub fn new(clock: Arc<dyn Clock>, net: Arc<dyn Net>, random: Arc<dyn Fn() -> u64 + Send + Sync>) -> Env {
        Env { clock, net, random }
    }

    /// The current time.
    pub fn now(&self) -> Moment {
        self.clock.now()
    }

    /// The clock, which also reports the [`Clock::suspended`] time.
    pub fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    /// The network.
    pub fn net(&self) -> Arc<dyn Net> {
        self.net.clone()
    }

    /// Replaces the network.
    pub fn with_net(self, net: Arc<dyn Net>) -> Env {
        Env { net, ..self }
    }

    /// Returns a random number.
    pub fn random(&self) -> u64 {
        (self.random)()
    }

    /// Returns a random request id of 16 hexadecimal digits.
    pub fn request_id(&self) -> String {
        format!("{:016x}", self.random())
    }
}
