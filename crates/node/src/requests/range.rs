//! Reads a key, or one page of a range.
//!
//! A read proves its level first: the state only moves forward, so it is then at least as new as the proof requires.

use quorate_store::state::{self, Need, View};
use quorate_types::{CallOptions, Consistency, Error, Evidence, Level, Range, RangeAnswer, RangeResult};
use tokio::task::unconstrained;

use crate::{Node, admission::Permit, call::Call};

impl Node {
    pub(crate) async fn read_range(
        &self,
        range: Range,
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<RangeAnswer, Error> {
        let mut call = self.enter(options).await?;
        state::validate_range(&range, self.limits())?;
        self.authorize(Need::Read(&range.keys), call.deadline).await?;

        let (permit, proof) = self.admit_and_prove(consistency, &mut call).await?;
        let read = self.inner.reads.read_range(&range, &permit, &call).await?;
        self.answer_range(&range, read, proof, call)
    }

    /// Admits a read, and proves its consistency level.
    pub(crate) async fn admit_and_prove(
        &self,
        consistency: Consistency,
        call: &mut Call,
    ) -> Result<(Permit, Evidence), Error> {
        let (admission, reads) = (&self.inner.admission, &self.inner.reads);
        if call.patience.waits_with_permit {
            let permit = unconstrained(admission.read_or_queue(call)).await?;
            return Ok((permit, unconstrained(reads.prove_level(consistency, call)).await?));
        }

        // The proof of `log` is a write, so it still needs the permit of one.
        let write_permit =
            if consistency.level == Level::Log { Some(admission.write_or_queue(call).await?) } else { None };
        let proof = unconstrained(reads.prove_level(consistency, call)).await?;
        drop(write_permit);
        Ok((admission.read_or_queue(call).await?, proof))
    }

    pub(crate) fn answer_range(
        &self,
        range: &Range,
        (result, view): (RangeResult, View),
        proof: Evidence,
        call: Call,
    ) -> Result<RangeAnswer, Error> {
        // The entries that were applied meanwhile may have revoked the permission.
        self.check(Need::Read(&range.keys))?;

        let at_revision = range.revision != 0;
        let evidence = self.inner.reads.evidence(proof, &view, at_revision, &call);
        Ok(RangeAnswer { header: self.inner.header(call.request_id, &view), result, evidence })
    }
}
