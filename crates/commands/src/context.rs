//! What every client command needs: a client, the options, and a way to print answers.

use std::io::{self, Write};

use quorate_client::Client;
use quorate_types::{CallOptions, Error, KeyValue, WriteAnswer};
use serde::Serialize;

use crate::{
    Source,
    args::{GlobalArgs, GuardArgs, OutputForm},
    evidence,
    output::{self, AnswerObject},
};

/// The environment of a client command.
pub struct Context<'a> {
    /// The client for the endpoints.
    pub client: Client,
    /// The client options.
    pub global: GlobalArgs,
    /// Standard output.
    pub out: &'a mut dyn Write,
}

impl<'a> Context<'a> {
    /// Creates a client from the options. With `sessions`, it can retry writes whose outcome is unknown.
    ///
    /// # Errors
    /// Fails if an endpoint is invalid, or a TLS file or the credentials cannot be used.
    pub fn new(global: GlobalArgs, out: &'a mut dyn Write, sessions: bool) -> Result<Self, Error> {
        // Most commands make one call and exit. A stream would save nothing, and the member would count it as cancelled.
        let client = global.client()?.sessions(sessions).pipeline_above(1).build()?;
        Ok(Context { client, global, out })
    }

    /// Returns the timeout and the request id of a call.
    pub fn options(&self) -> CallOptions {
        let request_id = self.global.request_id.clone();
        CallOptions { timeout: Some(self.global.timeout), request_id, ..CallOptions::default() }
    }

    /// Returns the client with these options.
    pub(crate) fn source(&self) -> Source {
        Source { client: self.client.clone(), options: self.options() }
    }

    /// Returns the call options of a write with fencing guards.
    pub(crate) fn guarded(&self, guards: GuardArgs) -> CallOptions {
        CallOptions { guards: guards.guards, ..self.options() }
    }

    /// Prints the answer to a write. For JSON output, `object` supplies the fields. Otherwise `text` prints
    /// the answer, and the evidence follows if it was requested.
    pub(crate) fn print_write<T, O: Serialize>(
        &mut self,
        answer: WriteAnswer<T>,
        object: impl FnOnce(T) -> O,
        text: impl FnOnce(&mut Self, &WriteAnswer<T>) -> io::Result<()>,
    ) -> io::Result<()> {
        let description = evidence::describe_write(&answer.header, &answer.write);
        self.print_described(answer, &description, object, text)
    }

    /// Like [`Context::print_write`], with `description` as the evidence.
    pub(crate) fn print_described<T, O: Serialize>(
        &mut self,
        answer: WriteAnswer<T>,
        description: &str,
        object: impl FnOnce(T) -> O,
        text: impl FnOnce(&mut Self, &WriteAnswer<T>) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.global.output == OutputForm::Json {
            return output::json(self.out, &AnswerObject::write(answer, object));
        }
        text(self, &answer)?;
        self.print_evidence(description)
    }

    /// Prints the evidence, if it was requested.
    pub fn print_evidence(&mut self, description: &str) -> io::Result<()> {
        if self.global.evidence { writeln!(self.out, "{}", output::comment(description)) } else { Ok(()) }
    }

    pub(crate) fn print_pairs(&mut self, kvs: &[KeyValue], keys_only: bool) -> io::Result<()> {
        match self.global.output {
            OutputForm::Table if !kvs.is_empty() => writeln!(self.out, "{}", output::pair_table(kvs)),
            OutputForm::Table => Ok(()),
            _ => output::pairs(self.out, kvs, keys_only),
        }
    }

    /// Prints rows as a table, or for a pipe as lines with tabs between the cells.
    pub(crate) fn print_rows(
        &mut self,
        head: &[&str],
        mut rows: impl Iterator<Item = Vec<String>>,
    ) -> io::Result<()> {
        match self.global.output == OutputForm::Table || output::is_terminal() {
            true => writeln!(self.out, "{}", output::table(head, rows)),
            false => rows.try_for_each(|row| writeln!(self.out, "{}", row.join("\t"))),
        }
    }
}
