//! Has the cluster check the permissions for a whole plan before its first write.

use quorate_client::api::{AuthApi, KvApi};
use quorate_types::{Op, Txn};

use super::{
    patience::Patience,
    report::Report,
    steps::{Step, Steps},
    write::{halves, is_too_large, next_part},
};
use crate::{Context, Failure};

/// Fails unless the user may write all keys. A member checks the permissions in both branches of a transaction, so
/// operations in the branch that is not taken meet the checks of the real ones.
pub(super) async fn check(
    context: &Context<'_>,
    steps: &mut Steps,
    patience: &Patience<'_>,
    report: &Report<'_>,
) -> Result<(), Failure> {
    if !patience.retry(|| context.client.auth_status(context.options())).await??.enabled {
        return Ok(());
    }

    let (mut checked, total) = (0, steps.count);
    for batch in steps.batches()? {
        patience.interrupt.check()?;
        let mut batch = batch?;
        checked += batch.len();
        batch.retain(Step::is_write);

        let mut parts = vec![batch];
        while let Some(part) = next_part(&mut parts) {
            let else_ops = part.iter().map(|step| Op::put(step.key.clone(), "")).collect();
            let rehearsal = Txn { else_ops, ..Txn::default() };
            match patience.retry(|| context.client.txn_with(rehearsal.clone(), context.options())).await? {
                Ok(_) => {}
                Err(error) if is_too_large(&error) && part.len() > 1 => parts.extend(halves(part)),
                // The real write reports this key.
                Err(error) if is_too_large(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        report.progress(format_args!("permissions checked for {checked} of {total} keys"));
    }
    Ok(())
}
