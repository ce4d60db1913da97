//! Free loopback ports, for servers whose address must be known before they start.

use quorate_lab::torture::cluster::ports;
pub use quorate_lab::torture::cluster::ports::claim;

/// An unused address on `127.0.0.1`. This process never returns the same one twice.
pub fn free_addr() -> String {
    ports::free_addr().expect("a free port on the loopback interface")
}
