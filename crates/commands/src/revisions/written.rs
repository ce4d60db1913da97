//! Keeps track of the revisions that a command has written, so that it can report them however it ends.

use std::mem;

use quorate_types::Error;
use serde_json::{Value, json};

use super::Revisions;
use crate::{Context, Failure, OutputForm, output};

/// What a command has written so far.
#[derive(Default)]
pub struct Written {
    pub revisions: Revisions,
    /// Whether one more write may have been applied.
    pub is_in_doubt: bool,
}

impl Written {
    /// Awaits a write. The write stays in doubt if its outcome is unknown, or if this future is dropped.
    pub async fn track<T>(&mut self, write: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let was_in_doubt = mem::replace(&mut self.is_in_doubt, true);
        let outcome = write.await;
        self.is_in_doubt = was_in_doubt || outcome.as_ref().is_err_and(Error::maybe_committed);
        outcome
    }

    /// Whether the command has certainly changed nothing.
    pub fn is_nothing(&self) -> bool {
        self.revisions.is_empty() && !self.is_in_doubt
    }

    /// Adds the revisions to the failure that has stopped a command halfway. `progress` says how far it has come, as in
    /// `deleting 7 keys`. For JSON output, this prints one object with the fields of `summary`, the revisions and the error.
    pub fn stopped_by(
        &self,
        context: &mut Context<'_>,
        failure: Failure,
        progress: &str,
        mut summary: Value,
    ) -> Failure {
        if context.global.output == OutputForm::Json {
            summary["revisions"] = json!(self.revisions);
            summary["maybe_more"] = json!(self.is_in_doubt);
            if let Some(error) = &failure.object {
                summary["error"] = json!(error);
            }
            // The message has the revisions too, and the first failure matters more.
            let _ = output::json(context.out, &summary);
        }

        let mut message = format!("{}; stopped after {progress}", failure.message);
        if !self.revisions.is_empty() {
            message += &format!(" in {}", self.revisions);
        }
        if self.is_in_doubt {
            message += "; one more write may have been applied, which `quorate history` would show";
        }
        Failure::new(failure.code, format!("{message}; run the same command again to continue"))
    }
}
