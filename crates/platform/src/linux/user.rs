//! Lets root work with another user's files.

use std::io;

use rustix::{
    process::{Gid, Uid},
    thread::{CapabilitySet, capabilities, set_capabilities, set_thread_res_gid, set_thread_res_uid},
};

/// Makes the calling thread, and the threads that it starts later, create and write files as this user and group.
/// They keep root's rights to read any file and to listen on any port.
pub fn act_as(user: u32, group: u32) -> io::Result<()> {
    // The real id stays root's, so the capabilities stay permitted, and the user cannot signal or trace the process.
    set_thread_res_gid(None, Gid::from_raw(group), None)?;
    set_thread_res_uid(None, Uid::from_raw(user), None)?;
    let mut sets = capabilities(None)?;
    // In a container, root often has only the wider capability.
    let reading = match sets.permitted.contains(CapabilitySet::DAC_READ_SEARCH) {
        true => CapabilitySet::DAC_READ_SEARCH,
        false => CapabilitySet::DAC_OVERRIDE,
    };
    sets.effective = sets.permitted & (reading | CapabilitySet::NET_BIND_SERVICE);
    Ok(set_capabilities(None, sets)?)
}
