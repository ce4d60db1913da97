//! Why a command failed, and its exit code.

use std::{fmt::Display, io};

use quorate_common::env::is_machine_failure;
use quorate_types::{Error, ErrorClass, Refusal};

use crate::{exit_code, output::ErrorObject};

/// The failure of a command, as the user sees it.
#[derive(Debug)]
pub struct Failure {
    /// The exit code.
    pub code: u8,
    /// The line for standard error.
    pub message: String,
    /// The object for `-o json`, if the failure concerns a request.
    pub object: Option<ErrorObject>,
}

impl Failure {
    /// Creates a failure that does not concern a request.
    pub fn new(code: u8, error: impl ToString) -> Failure {
        Failure { code, message: error.to_string(), object: None }
    }

    /// Creates a usage error.
    pub fn usage(why: impl ToString) -> Failure {
        let why = why.to_string();
        Failure { object: Some(ErrorObject::local("invalid", &why)), ..Failure::new(exit_code::USAGE, why) }
    }

    /// Reports that a path or an address from the arguments cannot be used, because of `cause`. That is a usage error,
    /// unless the machine has failed.
    pub fn of_io(cause: &io::Error, why: impl ToString) -> Failure {
        if !is_machine_failure(cause) {
            return Failure::usage(why);
        }
        let why = why.to_string();
        Failure { object: Some(ErrorObject::local("failed", &why)), ..Failure::other(why) }
    }

    /// Creates a failure that has no exit code of its own, and does not concern a request.
    pub fn other(error: impl ToString) -> Failure {
        Failure::new(exit_code::FAILED, error)
    }

    /// Reports a failed call for which the command has printed its own JSON.
    pub(crate) fn already_printed(error: Error) -> Failure {
        Failure { code: exit_code::FAILED, object: None, ..error.into() }
    }

    /// Reports a failed call that must not be retried, even if its error is retryable in general.
    pub(crate) fn not_retryable(error: &Error) -> Failure {
        let mut object = ErrorObject::new(error);
        object.retryable = false;
        Failure { object: Some(object), ..Failure::other(error) }
    }

    /// Reports that a lock was lost, or was about to expire, while a command relied on it.
    pub(crate) fn lock_lost(why: impl Display) -> Failure {
        let message = format!("lock lost: {why}");
        Failure { object: Some(ErrorObject::local("lock_lost", &message)), ..Failure::other(message) }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let (code, remedy) = code_and_remedy(&error);
        Failure { code, message: format!("{error}{remedy}"), object: Some(ErrorObject::new(&error)) }
    }
}

fn code_and_remedy(error: &Error) -> (u8, &'static str) {
    use exit_code::{DENIED, FAILED, NEGATIVE, USAGE};

    match error.refusal() {
        Some(Refusal::NoCredentials) => (DENIED, " (--user NAME, or --tls-cert FILE)"),
        Some(Refusal::InvalidToken) => {
            (DENIED, "; use --user NAME, or a new token from `quorate auth login`")
        }
        Some(Refusal::LoginFailed | Refusal::PermissionDenied) => (DENIED, ""),
        Some(Refusal::UserNotFound | Refusal::RoleNotFound) => (NEGATIVE, ""),
        _ => match error {
            Error::LockLost { .. } | Error::LeaseNotFound(_) | Error::MemberNotFound(_) => (NEGATIVE, ""),
            Error::TooLarge { .. } => (USAGE, ""),
            _ if error.is_invalid() => (USAGE, ""),
            _ => (FAILED, ""),
        },
    }
}

/// Converts an I/O error that occurred while printing the answer. A closed pipe gives exit code 0, because a
/// reader such as `head` may stop early.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        let code =
            if error.kind() == io::ErrorKind::BrokenPipe { exit_code::SUCCESS } else { exit_code::FAILED };
        Failure::new(code, format!("cannot print the answer: {error}"))
    }
}

#[cfg(test)]
mod tests;
