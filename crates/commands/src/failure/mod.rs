//! Why a command failed, and its exit code.

use std::io;

use quorate_types::{Error, Refusal};

use crate::output::ErrorObject;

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
        Error::Invalid(why.to_string()).into()
    }

    /// Reports a failed call that must not be retried, even if its error is retryable in general.
    pub(crate) fn not_retryable(error: &Error) -> Failure {
        let mut object = ErrorObject::new(error);
        object.retryable = false;
        Failure { object: Some(object), ..Failure::new(3, error) }
    }

    /// Reports that a lock was lost, or was about to expire, while a command relied on it.
    pub(crate) fn lock_lost(error: &Error) -> Failure {
        let message = format!("{error}; another client may have held it at the same time");
        Failure { message, ..Failure::not_retryable(error) }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        if let Some(refusal) = error.refusal() {
            let (code, remedy) = code_and_remedy(refusal);
            return Failure {
                code,
                message: format!("{error}{remedy}"),
                object: Some(ErrorObject::new(&error)),
            };
        }
        let code = match error {
            Error::LockLost { .. } | Error::LeaseNotFound(_) | Error::MemberNotFound(_) => 1,
            Error::Invalid(_) | Error::TooLarge { .. } => 2,
            _ => 3,
        };
        Failure { object: Some(ErrorObject::new(&error)), ..Failure::new(code, error) }
    }
}

fn code_and_remedy(refusal: Refusal) -> (u8, &'static str) {
    match refusal {
        Refusal::NoCredentials => (5, "; use --user NAME, or a client certificate"),
        Refusal::InvalidToken => (5, "; use --user NAME, or a new token from `quorate auth login`"),
        Refusal::LoginFailed | Refusal::PermissionDenied => (5, ""),
        Refusal::UserNotFound | Refusal::RoleNotFound => (1, ""),
        _ => (2, ""),
    }
}

/// Converts an I/O error that occurred while printing the answer. A closed pipe gives exit code 0, because a
/// reader such as `head` may stop early.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        let code = if error.kind() == io::ErrorKind::BrokenPipe { 0 } else { 3 };
        Failure::new(code, format!("cannot print the answer: {error}"))
    }
}

#[cfg(test)]
mod tests;
