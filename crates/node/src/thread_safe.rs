//! Saves the compiler from proving again and again that a member can be shared between threads.
//!
//! That proof visits every type in a member. The compiler cannot reuse it in the methods of an `#[async_trait]`, such as
//! gRPC handlers, so it takes about a second for each of them, also in a program that embeds a member.

use std::ops::Deref;

/// A value that was proven to be `Send` and `Sync` once, where it was wrapped.
#[derive(Clone, Debug)]
pub struct ThreadSafe<T>(T);

impl<T: Send + Sync> ThreadSafe<T> {
    pub fn new(value: T) -> ThreadSafe<T> {
        ThreadSafe(value)
    }
}

// SAFETY: the field is private, and `new` requires `T: Send`.
#[expect(unsafe_code, reason = "a bound on `T` would repeat the proof")]
unsafe impl<T> Send for ThreadSafe<T> {}

// SAFETY: the field is private, and `new` requires `T: Sync`.
#[expect(unsafe_code, reason = "a bound on `T` would repeat the proof")]
unsafe impl<T> Sync for ThreadSafe<T> {}

impl<T> Deref for ThreadSafe<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
