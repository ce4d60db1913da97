//! Errors on their way to Python. `quorate/_errors.py` chooses their classes.

use pyo3::prelude::*;
use quorate::Error;

/// Why a call has failed. Only Python's threads may turn it into a `PyErr`, because that takes the GIL.
#[derive(Clone)]
pub enum CallError {
    Request(Error),
    NotAcquired,
    Closed,
    Forked,
    MemberAfterFork,
}

pub fn invalid(why: impl ToString) -> CallError {
    Error::Invalid(why.to_string()).into()
}

impl From<Error> for CallError {
    fn from(error: Error) -> CallError {
        CallError::Request(error)
    }
}

impl From<CallError> for PyErr {
    fn from(error: CallError) -> PyErr {
        let certain = |reason, message: &str| (reason, message.to_owned(), false, false);
        let details = match error {
            CallError::Closed => certain("closed", "the store is closed"),
            CallError::Forked => certain(
                "forked",
                "this handle belongs to the parent process: only a client can be used after a fork",
            ),
            CallError::MemberAfterFork => certain(
                "forked",
                "a process that has started a member cannot fork a child that starts one: fork earlier, or use \
                 multiprocessing's start method \"spawn\"",
            ),
            CallError::NotAcquired => {
                certain("not_acquired", "the lock was not acquired within the time that `wait` allows")
            }
            CallError::Request(error) => {
                (error.reason(), error.to_string(), error.retryable(), error.maybe_committed())
            }
        };
        Python::attach(|py| {
            let error =
                py.import("quorate._errors").and_then(|errors| errors.call_method1("create", details));
            error.map_or_else(|failed| failed, PyErr::from_value)
        })
    }
}
