//! A reference replica: a state machine that applies the committed log without compaction, so that
//! every revision stays readable.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_raft::{codec, members::Members, state_machine::apply_entry, types::EntryPayload};
use quorate_store::{
    log::Record,
    state::{Applied, Command, Event, LeaseChange, Operation, Outcome, StateMachine, StateReader},
    storage::MemoryEngine,
};
use quorate_types::{LogId, Revision};

use crate::world::LedgerEntry;

/// The result of applying the committed log.
pub struct Replayed {
    pub state: StateReader,
    /// Commands by log index.
    pub commands: BTreeMap<u64, Replay>,
    pub events: BTreeMap<Revision, Vec<Event>>,
    /// When each lease was revoked or expired.
    pub ended: BTreeMap<u64, Duration>,
    /// The highest compact revision on any member. The replica itself compacts nothing.
    pub compacted: Revision,
}

/// A command and its result.
pub struct Replay {
    pub command: Arc<Command>,
    pub applied: Applied,
}

impl Replay {
    /// Whether the command was executed at this index, rather than refused or answered from a
    /// stored response.
    pub fn took_effect(&self) -> bool {
        !self.applied.deduplicated && !matches!(self.applied.outcome, Outcome::Refused(_))
    }
}

/// Applies all entries. Fails if one of them is invalid.
pub fn replay(entries: &[LedgerEntry]) -> Result<Replayed, String> {
    let mut machine = StateMachine::open(Arc::new(MemoryEngine::default())).map_err(|e| e.to_string())?;
    let members = Members::default();
    let (mut commands, mut events, mut ended) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    for entry in entries {
        let at = LogId { term: entry.at.term, index: entry.at.index };
        let record = Record { at: entry.at, payload: entry.payload.clone() };
        let mut batch = machine.begin();
        let decoded = codec::from_record(record).map_err(|e| e.to_string())?;
        match &decoded.payload {
            EntryPayload::Blank | EntryPayload::Membership(_) => {
                apply_entry(&members, &mut batch, &decoded).map_err(|e| e.to_string())?;
            }
            EntryPayload::Normal(proposal) => {
                let command = proposal.command().clone();
                batch.set_rules(members.rules().ok_or("the log has an unknown format")?);
                let applied = batch.apply(at, &without_compaction(&command)).map_err(|e| e.to_string())?;
                commands.insert(at.index, Replay { command, applied });
            }
        }
        let committed = machine.commit(batch).map_err(|e| e.to_string())?;
        for change in committed.leases {
            if let LeaseChange::Ended { lease } = change {
                ended.insert(lease, entry.committed);
            }
        }
        for event in committed.events.ok_or("a revision is too large for the reference replica")? {
            events.entry(event.kv.mod_revision).or_insert_with(Vec::new).push(event);
        }
    }
    let compactions = commands.values().filter_map(|replay: &Replay| match replay.command.op {
        Operation::Compact(revision) => Some(revision),
        _ => None,
    });
    let compacted = compactions.max().unwrap_or(0);
    Ok(Replayed { state: machine.reader(), commands, events, ended, compacted })
}

/// Replaces a compaction with a marker. Neither of them creates a revision.
fn without_compaction(command: &Command) -> Command {
    let op = match &command.op {
        Operation::Compact(_) => Operation::Marker,
        op => op.clone(),
    };
    Command { op, ..command.clone() }
}
