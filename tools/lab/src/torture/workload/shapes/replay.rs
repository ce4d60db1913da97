//! Replays the answers of a round in the order of their revisions. That order must explain each answer, and respect
//! real time.

use quorate_types::{LeaseId, Op, OpResult, Revision};

use super::model::Model;

/// A request with its result.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "nearly all are of the large variant")]
pub enum Exchange {
    Op(Op, OpResult),
    Revoke(LeaseId),
}

#[derive(Debug)]
pub struct Answered {
    /// The revision that the request has created, or else the one that it has read.
    pub revision: Revision,
    /// The newest revision of any answer before the request was sent. It is 0 for a read that may be stale.
    pub floor: Revision,
    pub exchange: Exchange,
}

/// The answers of one round.
#[derive(Default)]
pub struct Log {
    pub answers: Vec<Answered>,
    /// A write with an unknown outcome may have created any revision after this one.
    certain_until: Option<Revision>,
}

#[derive(Debug, Default, PartialEq)]
pub struct Counts {
    pub answers: u64,
    /// Reads at an old revision that the round's keys have left behind.
    pub old_reads: u64,
}

/// The first wrong answer.
#[derive(Debug)]
pub struct Mismatch {
    pub anomaly: &'static str,
    /// Its position in the replayed log.
    pub position: usize,
    pub why: String,
}

impl Log {
    pub fn newest(&self) -> Revision {
        self.answers.iter().map(|answer| answer.revision).max().unwrap_or(0)
    }

    /// Whether a request without an answer may have changed a key.
    pub fn could_write(&self, op: &Op) -> bool {
        let revokes = |answer: &Answered, lease| matches!(answer.exchange, Exchange::Revoke(revoked) if revoked == lease);
        match op {
            Op::Put(put) => !self.answers.iter().any(|answer| revokes(answer, put.lease)),
            Op::Delete(_) => true,
            Op::Range(_) => false,
            Op::Txn(txn) => !txn.is_read_only(),
        }
    }

    /// Notes a write with an unknown outcome, which was sent when the newest revision was `floor`.
    pub fn doubt(&mut self, floor: Revision) {
        self.certain_until = Some(self.certain_until.unwrap_or(floor).min(floor));
    }

    pub fn is_in_doubt(&self) -> bool {
        self.certain_until.is_some()
    }

    /// Sorts the answers, and checks those that no unknown write can have influenced.
    pub fn replay(&mut self) -> Result<Counts, Mismatch> {
        self.answers.retain(|answer| self.certain_until.is_none_or(|until| answer.revision <= until));
        let counts = self.counts();

        // The write that has created a revision precedes its readers. A revocation does not say which of the two it is.
        self.answers.sort_by_key(|answer| {
            (answer.revision, !answer.has_written(), matches!(answer.exchange, Exchange::Op(..)))
        });

        let mut model = Model::default();
        for (position, answer) in self.answers.iter().enumerate() {
            answer.apply_to(&mut model).map_err(|(anomaly, why)| Mismatch { anomaly, position, why })?;
        }
        Ok(counts)
    }

    /// Counts the answers, while they are in order of arrival.
    fn counts(&self) -> Counts {
        let (mut old_reads, mut written) = (0, 0);
        for answer in &self.answers {
            if answer.has_written() {
                written = answer.revision.max(written);
            }
            old_reads += u64::from(answer.is_old_read() && answer.revision < written);
        }
        Counts { answers: self.answers.len() as u64, old_reads }
    }
}

impl Answered {
    fn has_written(&self) -> bool {
        matches!(&self.exchange, Exchange::Op(_, result) if shows_change(result))
    }

    fn is_old_read(&self) -> bool {
        matches!(&self.exchange, Exchange::Op(Op::Range(range), _) if range.revision > 0)
    }

    /// Returns the anomaly and its explanation if the answer is wrong.
    fn apply_to(&self, model: &mut Model) -> Result<(), (&'static str, String)> {
        let before = model.pairs.clone();
        model.revision = self.revision;
        match &self.exchange {
            Exchange::Revoke(lease) => model.revoke(*lease),
            Exchange::Op(op, result) => {
                let anomaly = if self.is_old_read() { "changed-past" } else { "wrong-answer" };
                model.apply(op, result).map_err(|why| (anomaly, why))?;
            }
        }

        let late = || format!("was sent after revision {} had been acknowledged", self.floor);
        if model.pairs == before {
            return if self.revision < self.floor { Err(("stale-read", late())) } else { Ok(()) };
        }
        if std::mem::replace(&mut model.last_change, self.revision) == self.revision {
            return Err(("duplicate-revision", "changed keys in the revision of another write".to_owned()));
        }
        if self.revision <= self.floor { Err(("write-order", late())) } else { Ok(()) }
    }
}

fn shows_change(result: &OpResult) -> bool {
    match result {
        OpResult::Put(_) => true,
        OpResult::Delete(delete) => delete.deleted > 0,
        OpResult::Range(_) => false,
        OpResult::Txn(txn) => txn.results.iter().any(shows_change),
    }
}
