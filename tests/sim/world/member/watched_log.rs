//! Observes a member's Raft log.

use std::sync::Arc;

use quorate_store::log::{Completion, LogState, RaftLog, Record, Vote};
use quorate_types::LogId;

use super::Member;

/// A log that reports commits and elections to the ledger.
pub struct WatchedLog {
    pub log: Arc<dyn RaftLog>,
    pub member: Arc<Member>,
}

impl RaftLog for WatchedLog {
    fn state(&self) -> LogState {
        self.log.state()
    }

    fn append(&self, records: Vec<Record>, done: Completion) -> std::io::Result<()> {
        self.member.disk.record_log_write();
        self.log.append(records, done)
    }

    /// A member that stores a committed vote for itself has been elected. Recording it here catches
    /// even very short terms.
    fn save_vote(&self, vote: Vote, done: Completion) -> std::io::Result<()> {
        if let Some(world) = self.member.world()
            && vote.committed
            && vote.node_id == self.member.id
        {
            world.ledger.record_leader(self.member.id, vote.term, &*self.log);
        }
        self.member.disk.record_log_write();
        self.log.save_vote(vote, done)
    }

    fn save_committed(&self, at: LogId) -> std::io::Result<()> {
        self.member.saw_commit(&*self.log, at);
        self.log.save_committed(at)
    }

    fn truncate_after(&self, last: Option<LogId>) -> std::io::Result<()> {
        self.log.truncate_after(last)
    }

    fn purge(&self, upto: LogId) -> std::io::Result<()> {
        let is_new = self.log.state().purged.is_none_or(|purged| purged.index < upto.index);
        if let Some(world) = self.member.world().filter(|_| is_new) {
            let beyond = self.log.state().last.is_none_or(|last| last.index < upto.index);
            world.cover(if beyond { "snapshot installed" } else { "log purged" });
            let what = format!(
                "purges its log up to {}{}",
                upto.index,
                if beyond { " (the whole log)" } else { "" }
            );
            world.trace.event(&self.member.name(), what);
        }
        self.log.purge(upto)
    }

    fn probe(&self, done: Completion) -> std::io::Result<()> {
        self.log.probe(done)
    }

    fn sync(&self, done: Completion) -> std::io::Result<()> {
        self.log.sync(done)
    }

    fn read(&self, range: std::ops::Range<u64>, bytes_max: usize) -> std::io::Result<Vec<Record>> {
        self.log.read(range, bytes_max)
    }

    fn size(&self) -> u64 {
        self.log.size()
    }

    fn close(&self) -> std::io::Result<()> {
        self.log.close()
    }
}
