//! Values that only the process that created them may use.

use std::{mem, process, sync::OnceLock};

use crate::error::CallError;

/// A value that a forked child neither uses nor drops.
///
/// The child has none of its parent's threads, so a mutex in the value may stay locked forever. It does share
/// the parent's sockets, so a destructor could act in the parent's name.
pub struct ProcessLocal<T> {
    pid: u32,
    value: Option<T>,
}

impl<T> ProcessLocal<T> {
    pub fn new(value: T) -> Self {
        ProcessLocal { pid: process::id(), value: Some(value) }
    }

    pub fn get(&self) -> Result<&T, CallError> {
        self.value.as_ref().filter(|_| self.pid == process::id()).ok_or(CallError::Forked)
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if self.get().is_err() {
            mem::forget(self.value.take());
        }
    }
}

/// Fails in the child of a process that has started a member. sled's global pool would wait there for threads that
/// only the parent has.
pub fn claim_storage_engine() -> Result<(), CallError> {
    static OWNER: OnceLock<u32> = OnceLock::new();
    if *OWNER.get_or_init(process::id) == process::id() { Ok(()) } else { Err(CallError::MemberAfterFork) }
}
