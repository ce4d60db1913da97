//! Reads the listening sockets of another network namespace from `/proc`.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
};

/// The state `TCP_LISTEN`.
const LISTENING: &str = "0A";

/// Returns the TCP listeners in the namespace of a process.
pub fn listeners(pid: u32) -> Vec<SocketAddr> {
    let read = |table| fs::read_to_string(format!("/proc/{pid}/net/{table}")).unwrap_or_default();
    ["tcp", "tcp6"].map(read).concat().lines().filter_map(listener).collect()
}

fn listener(row: &str) -> Option<SocketAddr> {
    let [_, local, _, LISTENING, ..] = Vec::from_iter(row.split_whitespace())[..] else { return None };
    let (address, port) = local.split_once(':')?;

    // The kernel prints each four bytes of the address as a number.
    let mut bytes = Vec::new();
    for start in (0..address.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(address.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }

    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(v6) => IpAddr::from(<[u8; 16]>::try_from(v6).ok()?),
    };
    Some(SocketAddr::new(address.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}
