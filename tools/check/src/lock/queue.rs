//! The order in which waiters get a lock.
//!
//! In a store with revisions, a token is the revision at which its client joined the queue. So the tokens of
//! successive holders must increase, even though their requests overlap.
//!
//! That does not prove a fair queue: a store may make the token at the grant, and a history does not say when a request
//! arrived. Only a recorder that looks at the queue can give the guarantee a chance.

use super::Hold;
use crate::{
    coverage::Guarantee,
    history::{Nanos, Operation},
    promises::{Broken, Promises},
};

/// Checks that no holder has a lower token than the one before it. `holds` is ordered by the time of the grant.
pub fn check_order(name: &str, holds: &[Hold], has_revisions: bool, promises: &mut Promises) {
    // A grant that had run out on arrival says nothing about when it was made.
    let is_certain = |hold: &&Hold| hold.token.is_some() && hold.end > Some(hold.acquired.ret);
    let holds: Vec<&Hold> = holds.iter().filter(is_certain).collect();

    if has_revisions {
        promises.chances(Guarantee::WaiterOrder, 0);
        promises.checked("waiter-order", holds.len().saturating_sub(1) as u64);
    }

    for pair in holds.windows(2) {
        let (first, second) = (pair[0].acquired, pair[1].acquired);

        // Other checks report overlapping holds, and requests that did not overlap.
        let is_next = pair[0].end <= Some(second.ret) && second.call <= first.ret;
        if let (Some(higher), Some(lower)) = (pair[0].token, pair[1].token)
            && lower < higher
            && is_next
        {
            if !has_revisions {
                promises.lacks(&[Guarantee::WaiterOrder], 1, "grant", "revision");
                continue;
            }

            let why = format!(
                "operation {} got {name} with token {higher} before operation {}, which had joined the queue earlier, \
                 with token {lower}",
                first.index, second.index
            );
            let operations = vec![first.index, second.index];
            let clock = Some((second.call, second.ret));
            promises.broken("waiter-order", Broken { anomaly: "waiter-order", why, operations, clock });
        }
    }
}

/// Counts the periods during which a request for the lock was open. `requests` is in call order.
pub fn contested(periods: impl Iterator<Item = (Nanos, Nanos)>, requests: &[&Operation]) -> u64 {
    // With the latest return among the requests so far, one binary search decides each period.
    let mut latest = 0;
    let mut open_until = Vec::with_capacity(requests.len());
    for request in requests {
        latest = request.ret.max(latest);
        open_until.push(latest);
    }

    let is_contested = |(begin, end): &(Nanos, Nanos)| {
        let called = requests.partition_point(|request| request.call < *end);
        begin < end && open_until[..called].last().is_some_and(|until| until > begin)
    };
    periods.filter(is_contested).count() as u64
}
