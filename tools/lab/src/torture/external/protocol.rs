//! Requests and answers, each one line of JSON.

use std::time::Duration;

use quorate_check::history::Outcome;
use quorate_types::json::number;
use serde::{Deserialize, Deserializer, Serialize};

use crate::torture::quote::printable;

/// A request. Times are in whole seconds, as etcd's leases need them.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(tag = "f", rename_all = "lowercase")]
pub enum Request<'a> {
    Start,
    Read { key: &'a str },
    Write { key: &'a str, value: &'a str },
    Cas { key: &'a str, old: &'a str, new: &'a str },
    Txn { steps: &'a [ListStep] },
    Acquire { lock: &'a str, ttl: u64, wait: u64 },
    Held { lock: &'a str, token: u64 },
    Guarded { lock: &'a str, token: u64, key: &'a str, value: &'a str },
    Release { lock: &'a str, token: u64 },
}

/// A step of a transaction. Each key is a list.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "f", rename_all = "lowercase")]
pub enum ListStep {
    Read { key: String },
    Append { key: String, value: String },
}

impl Request<'_> {
    pub fn line(&self, id: u64) -> String {
        #[derive(Serialize)]
        struct Line<'a> {
            id: u64,
            #[serde(flatten)]
            request: &'a Request<'a>,
        }
        serde_json::to_string(&Line { id, request: self }).expect("strings and numbers are valid JSON")
    }

    /// How long the request itself tells the client to wait.
    pub fn wait(&self) -> Duration {
        match self {
            Request::Acquire { wait, .. } => Duration::from_secs(*wait),
            _ => Duration::ZERO,
        }
    }

    /// Returns the outcome of this request if it has no definite answer.
    pub fn unknown(&self, why: &str) -> Outcome {
        match self {
            Request::Read { .. } | Request::Held { .. } => Outcome::Fail(why.into()),
            Request::Txn { steps } if reads(steps) == steps.len() => Outcome::Fail(why.into()),
            _ => Outcome::Unknown(why.into()),
        }
    }
}

fn reads(steps: &[ListStep]) -> usize {
    steps.iter().filter(|step| matches!(step, ListStep::Read { .. })).count()
}

/// An answer. If it is `ok`, it has the result that its request needs.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Answer {
    #[serde(deserialize_with = "number")]
    id: u64,
    outcome: Reported,
    error: Option<String>,
    /// `Some(None)` if the key does not exist.
    #[serde(default, deserialize_with = "nullable")]
    pub value: Option<Option<String>>,
    pub swapped: Option<bool>,
    /// What each read of a transaction has found. `None` stands for an empty list.
    #[serde(default)]
    pub lists: Vec<Option<Vec<String>>>,
    #[serde(default, deserialize_with = "number")]
    pub token: Option<u64>,
    pub held: Option<bool>,
    pub done: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Reported {
    Ok,
    Fail,
    Info,
}

fn nullable<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

impl Answer {
    /// Reads the answer to the request with this `id`, or says what is wrong with the line.
    pub fn parse(line: &str, id: u64, request: &Request) -> Result<Answer, String> {
        if !line.starts_with('{') {
            return Err("it is not a JSON object; print logs to standard error".into());
        }

        let answer: Answer = serde_json::from_str(line)
            .map_err(|error| printable(&error.to_string().replace(" at line 1 column ", " at column ")))?;
        if answer.id != id {
            return Err(format!("its id must be {id}; answer each request once"));
        }

        let missing = match request {
            _ if !answer.is_ok() => return Ok(answer),
            Request::Read { .. } if answer.value.is_none() => "`value`: a string, or null",
            Request::Cas { .. } if answer.swapped.is_none() => "`swapped`: true or false",
            Request::Txn { steps } if answer.lists.len() != reads(steps) => {
                "`lists`: one list of strings for each `read` step"
            }
            Request::Acquire { .. } if answer.token.unwrap_or(0) == 0 => "`token`: a number above 0",
            Request::Held { .. } if answer.held.is_none() => "`held`: true or false",
            Request::Guarded { .. } if answer.done.is_none() => "`done`: true or false",
            _ => return Ok(answer),
        };
        Err(format!("it needs {missing}"))
    }

    pub fn is_ok(&self) -> bool {
        self.outcome == Reported::Ok
    }

    pub fn error(&self) -> String {
        let words = self.error.as_deref().unwrap_or("no reason given").split_whitespace();
        printable(&Vec::from_iter(words).join(" "))
    }

    /// Returns the outcome for the history.
    pub fn outcome(&self, request: &Request) -> Outcome {
        let error = self.error();
        match (self.outcome, request) {
            (Reported::Ok, Request::Held { .. }) if self.held == Some(false) => Outcome::Fail("lost".into()),
            (Reported::Ok, _) => Outcome::Ok,
            (Reported::Fail, _) => Outcome::Fail(error.into()),
            (Reported::Info, _) => request.unknown(&error),
        }
    }
}
