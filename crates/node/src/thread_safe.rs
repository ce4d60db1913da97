//! Saves the compiler from proving again and again that a member can be shared between threads.
//!
//! That proof visits every type in a member. The compiler cannot reuse it in the methods of an `#[async_trait]`, such as
//! gRPC handlers, so it takes about a second for each of them, also in a program that embeds a member.

use std::{marker::PhantomData, ops::Deref};

/// A value that was proven to be `Send` and `Sync` once, where it was wrapped.
#[derive(Clone, Debug)]
pub struct ThreadSafe<T> {
    value: T,
    /// Keeps `T` from being coerced to a type that `new` has not checked.
    invariant: PhantomData<fn(T) -> T>,
}

impl<T: Send + Sync> ThreadSafe<T> {
    pub fn new(value: T) -> ThreadSafe<T> {
        ThreadSafe { value, invariant: PhantomData }
    }
}

// SAFETY: every value comes from `new` or is a clone of one that does, and `new` requires `T: Send`.
#[expect(unsafe_code, reason = "a bound on `T` would repeat the proof")]
unsafe impl<T> Send for ThreadSafe<T> {}

// SAFETY: every value comes from `new` or is a clone of one that does, and `new` requires `T: Sync`.
#[expect(unsafe_code, reason = "a bound on `T` would repeat the proof")]
unsafe impl<T> Sync for ThreadSafe<T> {}

impl<T> Deref for ThreadSafe<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
