//! Errors on their way to Python. `quorate/_errors.py` chooses their classes.

use std::fmt;

use pyo3::prelude::*;
use quorate::{Error, ServerError, StartCause, StartError};
use quorate_types::ErrorClass;

/// Why a call has failed. Only Python's threads may turn it into a `PyErr`, because that takes the GIL.
#[derive(Clone)]
pub enum CallError {
    Request(Error),
    Start(StartCause, Error),
    NotAcquired,
    Closed,
    MirrorClosed,
    Interrupted,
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

impl From<StartError> for CallError {
    fn from(failed: StartError) -> CallError {
        CallError::Start(failed.cause(), failed.into())
    }
}

impl From<ServerError> for CallError {
    fn from(error: ServerError) -> CallError {
        let cause = match error {
            ServerError::Config(_) => StartCause::Settings,
            ServerError::Listen { .. } => StartCause::Address,
            _ => StartCause::Other,
        };
        CallError::Start(cause, Error::Invalid(error.to_string()))
    }
}

/// The values of `StartCause` in `quorate/_errors.py`.
fn name_of(cause: StartCause) -> &'static str {
    match cause {
        StartCause::Settings => "settings",
        StartCause::DataDir => "data_dir",
        StartCause::DataDirInUse => "data_dir_in_use",
        StartCause::Address => "address",
        StartCause::LostData => "lost_data",
        StartCause::Recovery => "recovery",
        StartCause::OtherCluster => "other_cluster",
        StartCause::Copy => "copy",
        StartCause::Removed => "removed",
        _ => "other",
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CallError::Request(error) | CallError::Start(_, error) => return error.fmt(f),
            CallError::NotAcquired => "the lock was not acquired within the time that `wait` allows",
            CallError::Closed => "the store is closed",
            CallError::MirrorClosed => "the mirror or its store is closed",
            CallError::Interrupted => "a signal has ended the wait for the member to start",
            CallError::Forked => {
                "this handle belongs to the parent process: only a client or a shared node can be used after a fork"
            }
            CallError::MemberAfterFork => {
                "a process that has started a member cannot fork a child that starts one: fork earlier, or use \
                 multiprocessing's start method \"spawn\""
            }
        })
    }
}

impl From<CallError> for PyErr {
    fn from(error: CallError) -> PyErr {
        let message = error.to_string();
        let (reason, cause, start_cause) = match error {
            CallError::Closed | CallError::MirrorClosed | CallError::Interrupted => ("closed", None, None),
            CallError::Forked | CallError::MemberAfterFork => ("forked", None, None),
            CallError::NotAcquired => ("not_acquired", None, None),
            CallError::Request(error) => (error.reason(), Some(error), None),
            CallError::Start(cause, error) => (error.reason(), Some(error), Some(name_of(cause))),
        };

        let retryable = cause.as_ref().is_some_and(Error::retryable);
        let maybe_committed = cause.as_ref().is_some_and(Error::maybe_committed);
        // An exception can leave the store that has raised it, so it gets the verdicts for both kinds of store.
        let can_heal = cause.as_ref().map(|cause| (cause.can_heal(false), cause.can_heal(true)));
        let details = (reason, message, retryable, maybe_committed, start_cause, can_heal);

        Python::attach(|py| {
            let create = || -> PyResult<_> {
                let exception = py.import("quorate._errors")?.call_method1("create", details)?;
                if let Some(cause) = &cause {
                    attach_data(&exception, cause)?;
                }
                Ok(exception)
            };
            create().map_or_else(|failed| failed, PyErr::from_value)
        })
    }
}

/// Sets the attributes that `quorate/_errors.py` declares for the data of an error.
fn attach_data(exception: &Bound<'_, PyAny>, error: &Error) -> PyResult<()> {
    match error {
        Error::Compacted { compacted, .. } => exception.setattr("revision", compacted),
        Error::TooLarge { what, limit, .. } => {
            exception.setattr("limit", limit)?;
            exception.setattr("limit_name", what)
        }
        Error::Overloaded { what, limit, retry_after } => {
            exception.setattr("limit", limit)?;
            exception.setattr("limit_name", what)?;
            exception.setattr("retry_after", retry_after.as_secs_f64())
        }
        _ => Ok(()),
    }
}
