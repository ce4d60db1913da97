//! Scenarios with large values on links of the lowest supported bandwidth.

use std::{sync::Arc, time::Duration};

use quorate_types::{Limits, mutant::Mutant};

use super::{Scenario, Stage};
use crate::world::Loss;

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("the_largest_value_on_slow_links", 3, |s| Box::pin(largest_value(s)))
            .on_slow_links()
            .catches(Mutant::AppendDeadlineFixed, "progress: "),
    ]
}

/// The largest value is written while a follower is down. Then that follower must catch up, because the next
/// write needs it. The leader must stay throughout.
async fn largest_value(stage: Arc<Stage>) {
    let leader = stage.leader(None).await;
    let (client, followers) = (stage.client_for(&[leader], Duration::from_secs(10)), stage.others(leader));
    stage.put_until_acked(&client, "k").await;
    let (trace, elections) = (&stage.world().trace, stage.world().ledger.elections());
    stage.crash(followers[0], Loss::Some, false).await;
    // The value begins with a mark of a few bytes.
    let is_written = stage.put(&client, "large", Limits::default().value_bytes_max - 8).await;
    stage.start(followers[0]).await;
    if !is_written {
        return trace.violation("progress: the largest value was not written");
    }
    stage.until(|| stage.member(followers[0]).node().is_some()).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    stage.crash(followers[1], Loss::Some, false).await;
    if !stage.put(&client, "k", 0).await {
        trace.violation("progress: the follower did not catch up");
    }
    if stage.world().ledger.elections() > elections {
        trace.violation("progress: the leader did not stay");
    }
    stage.start(followers[1]).await;
}
