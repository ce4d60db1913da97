//! A watch that starts just beyond a follower's state.

use std::time::Duration;

use quorate::Error;
use tokio::time::Instant;

use crate::support::{embedded, members::Members};

/// A member delays the start of a watch for at most this long, while it checks that the revision exists.
const START_DELAY_MAX: Duration = Duration::from_millis(150);

#[tokio::test]
async fn it_starts_as_soon_as_the_follower_has_caught_up() -> Result<(), Error> {
    let members = Members::on_idle_time(embedded::quick_and_stable).await;
    let (leader, follower) = (members.node(1), members.node(2));

    // The fastest start counts, because a busy machine can delay any of them.
    let mut fastest = None;
    for _ in 0..20 {
        let written = leader.put("a", "").await?.header.revision;
        let is_behind = follower.member().status_now().header.revision < written;

        let began = Instant::now();
        let _watch = follower.watch("a").from_revision(written + 1).await?;
        if is_behind {
            fastest = Some(began.elapsed().min(fastest.unwrap_or(Duration::MAX)));
        }
    }

    let fastest = fastest.expect("the follower was behind at least once");
    assert!(fastest < START_DELAY_MAX, "{fastest:?}");
    Ok(())
}
