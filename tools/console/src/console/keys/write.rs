//! Edits. Each is a compare-and-set, so that none overwrites a version which its author has not seen.

use axum::{Json, extract::State, http::StatusCode};
use quorate_client::Client;
use quorate_commands::history::{Fate, KeyWrite, Unwritten};
use quorate_types::{Revision, json::Number};
use serde::{Deserialize, Serialize};

use super::versions::unreadable;
use crate::{
    escaped::Escaped,
    server::{Exact, Problem},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Edit {
    key: Escaped,
    /// The revision of the cluster at which the author read the key. A restoration and `outcome` need it.
    seen: Option<Number>,
    /// The revision of the version that the author saw, or 0 if the key was missing.
    mod_revision: Number,
    change: Change,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Change {
    /// The lease is that of the version that the author saw, which the key keeps.
    Put {
        /// Escaped. It is parsed later, so that the author reads of a bad escape, and not of bad JSON.
        value: String,
        lease: Number,
    },
    Delete,
    /// Returns the key to its value and its lease at a revision, by the rules of `undo`.
    Restore(Number),
}

#[derive(Serialize)]
pub(super) struct Written {
    /// The key as all other responses spell it. The author may have typed it without escapes.
    key: Escaped,
    revision: Revision,
}

pub(super) async fn write(
    State(client): State<Client>,
    Json(edit): Json<Edit>,
) -> Result<Exact<Written>, Problem> {
    let source = &client.clone().into();
    let write = match edit.change {
        Change::Restore(Number(to)) => {
            let planned = KeyWrite::restoring(source, edit.key.0.clone(), to, edit.seen()?).await;
            planned.map_err(|why| edit.problem(why))?
        }
        _ => edit.effect(&client).await?,
    };

    let revision = write.apply(source).await.map_err(|why| edit.problem(why))?;
    Ok(Exact(Written { key: edit.key, revision }))
}

/// Looks for an edit whose response was lost. Answers with `null` if it was not applied.
pub(super) async fn outcome(
    State(client): State<Client>,
    Json(edit): Json<Edit>,
) -> Result<Exact<Option<Written>>, Problem> {
    let write = edit.effect(&client).await?;
    match write.fate(&client.into(), edit.seen()?).await? {
        Fate::Applied(revision) => Ok(Exact(Some(Written { key: edit.key, revision }))),
        Fate::NotApplied => Ok(Exact(None)),
        Fate::Unknown => Err(Problem::new(
            StatusCode::CONFLICT,
            "the key has changed, and the history that would show whether your earlier attempt changed it was compacted",
        )),
    }
}

impl Edit {
    fn seen(&self) -> Result<Revision, Problem> {
        let seen = self.seen.as_ref().ok_or_else(|| Problem::invalid("the edit lacks the field `seen`"))?;
        Ok(seen.0)
    }

    /// Returns what the edit writes, if it is applied.
    async fn effect(&self, client: &Client) -> Result<KeyWrite, Problem> {
        let key = self.key.0.clone();
        let (value, lease) = match &self.change {
            Change::Put { value, lease } => {
                let Escaped(value) = value.parse().map_err(Problem::invalid)?;
                (Some(value), lease.0)
            }
            Change::Delete => (None, 0),
            Change::Restore(Number(to)) => {
                let old = client.get(key.clone()).revision(*to).await.map_err(unreadable)?.kv;
                old.map_or((None, 0), |old| (Some(old.value), old.lease))
            }
        };
        Ok(KeyWrite::new(key, self.mod_revision.0, value, lease))
    }

    fn problem(&self, why: Unwritten) -> Problem {
        match (why, &self.change) {
            (Unwritten::Failed(error), _) => unreadable(error),
            (Unwritten::Changed, Change::Put { .. }) if self.mod_revision.0 == 0 => {
                Problem::new(StatusCode::CONFLICT, "the key already exists")
            }
            (Unwritten::LeftOut(_), Change::Put { .. }) => {
                Problem::new(StatusCode::CONFLICT, "the key's lease has ended since you read it")
            }
            (why, _) => Problem::new(StatusCode::CONFLICT, why),
        }
    }
}
