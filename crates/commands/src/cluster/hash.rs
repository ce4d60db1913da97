//! `hash`: compares the members' data at a revision that all of them have.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
};

use futures::future::join_all;
use quorate_client::pb::v1;
use quorate_types::{Error, Revision};

use super::{Answers, print, reach, require_one, successes};
use crate::{
    Context, Failure, note,
    output::{self, HashObject},
};

type Hashes = Answers<v1::StateHashResponse>;

pub async fn hash(context: &mut Context<'_>, revision: Revision) -> Result<ExitCode, Failure> {
    let reached = reach::rows(context).await;
    let mut answers = hash_all(context, &reached, revision).await;
    let mut found = difference(&answers);
    for revision in revisions_to_try(&answers) {
        if found.is_some() {
            break;
        }
        answers = hash_all(context, &reached, revision).await;
        found = difference(&answers);
        if members_in(&answers) >= 2 {
            break;
        }
    }
    print(context, &answers, HashObject::new, hash_table)?;
    let (endpoints, members) = (answers.len(), members_in(&answers));
    require_one(answers)?;
    if let Some(difference) = found {
        note(format_args!("the members have {difference} (docs/runbook.md#diverged-member)"));
        return Ok(ExitCode::FAILURE);
    }
    match (endpoints, members) {
        (1, _) => note("nothing was compared, because there is only one endpoint"),
        (_, ..2) => {
            return Err(Failure::other("nothing was compared, because only one member returned a hash"));
        }
        _ => {}
    }
    Ok(ExitCode::SUCCESS)
}

/// Asks the addresses that have answered for a hash. The others keep their error.
async fn hash_all(
    context: &Context<'_>,
    reached: &Answers<v1::StatusResponse>,
    revision: Revision,
) -> Hashes {
    let hashes = reached.iter().map(|(address, status)| async move {
        let hash = match status {
            Ok(_) => context.client.state_hash(address, revision, context.options()).await,
            Err(error) => Err(error.clone()),
        };
        (address.clone(), hash)
    });
    join_all(hashes).await
}

/// If the members have hashed different revisions, returns those, lowest first. All members have reached the lowest,
/// but if one lags far behind, the others may have compacted it.
fn revisions_to_try(answers: &Hashes) -> Vec<Revision> {
    let revisions: BTreeSet<_> = successes(answers).map(|answer| answer.revision).collect();
    revisions.range(1..).copied().filter(|_| revisions.len() > 1).collect()
}

/// Counts the members that have returned a hash. Two endpoints can lead to the same member.
fn members_in(answers: &Hashes) -> usize {
    let ids = successes(answers).filter_map(|answer| Some(answer.header.as_ref()?.member_id));
    ids.collect::<BTreeSet<_>>().len()
}

/// Describes how two members differ at the same revision or log index, if they do.
fn difference(answers: &Hashes) -> Option<String> {
    let (mut at_revision, mut at_index) = (BTreeMap::new(), BTreeMap::new());
    successes(answers).find_map(|v1::StateHashResponse { header, hash, revision, leases_hash, .. }| {
        if *at_revision.entry(revision).or_insert(hash) != hash {
            return Some(format!("different keys or values at revision {revision}"));
        }
        let v1::Header { applied_index, revision, .. } = header.as_ref()?;
        let (other_revision, other_leases) =
            *at_index.entry(applied_index).or_insert((revision, leases_hash));
        if other_revision != revision {
            return Some(format!("different revisions at log index {applied_index}"));
        }
        (other_leases != leases_hash)
            .then(|| format!("different leases, users or roles at log index {applied_index}"))
    })
}

fn hash_table(answers: &Hashes) -> String {
    let row = |(endpoint, answer): &(String, Result<v1::StateHashResponse, Error>)| match answer {
        Ok(answer) => {
            let id = answer.header.as_ref().map_or(0, |header| header.member_id);
            let (revision, keys) = (answer.revision.to_string(), answer.keys.to_string());
            vec![endpoint.clone(), id.to_string(), revision, keys, answer.hash.clone()]
        }
        Err(error) => {
            vec![endpoint.clone(), "-".into(), "-".into(), "-".into(), super::reason(error)]
        }
    };
    output::table(&["ENDPOINT", "ID", "REVISION", "KEYS", "HASH"], answers.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each member has a log index, a revision, a hash of its pairs and a hash of its leases.
    fn answers(members: [(u64, Revision, &str, &str); 2]) -> Hashes {
        let answers = members.map(|(applied_index, revision, pairs, leases)| v1::StateHashResponse {
            header: Some(v1::Header { applied_index, revision, ..Default::default() }),
            hash: pairs.into(),
            revision,
            keys: 1,
            leases_hash: leases.into(),
        });
        answers.map(|answer| (String::new(), Ok(answer))).into()
    }

    #[test]
    fn members_differ_only_at_the_same_revision_or_log_index() {
        let beside = |other| answers([(9, 5, "a", "x"), other]);
        let found = |other| difference(&beside(other));
        assert_eq!(found((9, 5, "a", "x")), None);
        assert_eq!(found((8, 5, "b", "x")).unwrap(), "different keys or values at revision 5");
        assert_eq!(found((9, 6, "b", "x")).unwrap(), "different revisions at log index 9");
        assert_eq!(found((9, 5, "a", "y")).unwrap(), "different leases, users or roles at log index 9");
        let lagging = (8, 4, "b", "y");
        assert_eq!((found(lagging), revisions_to_try(&beside(lagging))), (None, vec![4, 5]));
    }
}
