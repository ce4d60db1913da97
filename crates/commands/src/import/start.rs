//! How a run begins: afresh, where an earlier run stopped, or over again.

use std::ops;

use quorate_client::{Client, api::KvApi};
use quorate_types::{CallOptions, Error, KeyRange, Level, Range, Revision};

use super::{
    Import, Stop,
    pages::Pages,
    position::{self, Position},
    source::{Change, SourceCluster},
};
use crate::{Failure, args::ExtraKeys};

/// The revisions of a cluster that has received an import. That of a restored cluster is higher, unless
/// `--bump-revision` has chosen it.
const JUMPED: ops::Range<Revision> = 1_000_000_000..100_000_000_000_000;

/// Quorate's own revisions must be at least this far above etcd's, so that they never look imported.
pub const DISTANCE_MIN: Revision = JUMPED.start / 2;

#[derive(Clone, Debug)]
pub enum Start {
    First,
    Resume,
    /// All keys are compared again, for this reason.
    Over(String),
}

/// Returns the stored position, and how to go on from it.
pub async fn find(
    source: &SourceCluster,
    target: &Client,
    extra_keys: Option<ExtraKeys>,
) -> Result<(Position, Start), Failure> {
    let header = source.header().await?;
    // Each write would be a change to follow, and each jump of the revision would compact the history.
    if target.get(position::PREFIX).await?.header.cluster_id == header.cluster_id {
        return Err(Failure::usage(
            "--from-etcd and --endpoints lead to the same cluster: give etcd's addresses to --from-etcd",
        ));
    }
    let Some(position) = Position::load(target, header.cluster_id).await? else {
        if extra_keys.is_none() && has_lost_its_position(target).await? {
            return Err(Failure::usage(
                "Quorate may hold the data of an earlier import whose position was deleted, so it is unknown which \
                 keys came from etcd: pass `--extra-keys delete` to delete every key that etcd does not have, or \
                 `--extra-keys keep` to keep those keys",
            ));
        }
        return Ok((Position::new(header.cluster_id), Start::First));
    };
    let start = if extra_keys == Some(ExtraKeys::Delete) {
        Start::Over("--extra-keys is delete".to_owned())
    } else if position.revision > header.revision as u64 {
        Start::Over(format!("etcd went back from revision {} to {}", position.revision, header.revision))
    } else {
        Start::Resume
    };
    Ok((position, start))
}

async fn has_lost_its_position(target: &Client) -> Result<bool, Error> {
    let (revision, has_keys) = any_key(target, KeyRange::all()).await?;
    Ok(has_keys
        && JUMPED.contains(&revision)
        && !any_key(target, KeyRange::prefix(position::PREFIX)).await?.1)
}

/// Returns Quorate's revision, and whether it has one of `keys`.
async fn any_key(target: &Client, keys: KeyRange) -> Result<(Revision, bool), Error> {
    let range = Range { limit: 1, keys_only: true, ..Range::new(keys) };
    let answer = target.range_with(range, Level::Linearizable.into(), CallOptions::default()).await?;
    Ok((answer.header.revision, !answer.result.kvs.is_empty()))
}

impl Import<'_> {
    /// Establishes the invariant of the import, unless it holds already.
    pub(super) async fn prepare(&mut self) -> Result<(), Stop> {
        let Some(start) = self.start.clone() else { return Ok(()) };
        // The leases come before the first write, whose session could otherwise take one of their ids.
        self.leases.update().await?;
        match start {
            Start::First => self.begin().await?,
            Start::Resume => self.resume().await?,
            Start::Over(why) => {
                self.report.note(format!("{why}: comparing all keys again"));
                self.start_over().await?;
            }
        }
        self.start = None;
        Ok(())
    }

    /// Stores the first position, and makes Quorate's revision jump.
    async fn begin(&mut self) -> Result<(), Stop> {
        let revision = self.source.revision().await?;
        self.report
            .note(format!("importing etcd cluster {:016x} from revision {revision}", self.position.cluster));
        self.origin.meet_other_imports().await?;
        let (own, _) = any_key(self.target, KeyRange::key(position::PREFIX)).await?;
        let jump_above = if own < revision + DISTANCE_MIN { revision.max(own) } else { revision };
        self.send(self.position.at(revision), jump_above, Vec::new()).await
    }

    /// Copies the leased keys again, because their leases may have expired in Quorate since the last run.
    async fn resume(&mut self) -> Result<(), Stop> {
        let revision = self.position.revision;
        self.report.note(format!("continuing from etcd revision {revision}"));
        for lease in self.source.leases().await? {
            let pairs = self.source.leased_pairs(lease, revision).await?;
            let copied = pairs.into_iter().filter(|pair| self.position.has_copied(&pair.key));
            let changes: Vec<_> = copied.map(Change::Put).collect();
            if !changes.is_empty() {
                self.write(self.position.clone(), changes).await?;
            }
        }
        Ok(())
    }

    async fn start_over(&mut self) -> Result<(), Stop> {
        let revision = self.source.revision().await?;
        self.pages = Pages::default();
        self.report.begin_copy();
        let position = Position { copied_until: Vec::new(), is_copied: false, ..self.position.at(revision) };
        self.write(position, Vec::new()).await
    }
}
