//! One progress report covers all idle watches of a stream.

use futures::{StreamExt, future::try_join_all, stream};
use quorate::Error;
use quorate_client::pb::v1::{self, watch_client::WatchClient};

use super::{next_progress, progress_of};
use crate::support::{SOON, embedded, eventually, node::NodeClient};

#[tokio::test]
async fn idle_watches_get_one_report_together() -> Result<(), Error> {
    let cluster = embedded::start(1).await?;
    let revision = cluster.node(1).put("other", "").await?.header.revision;

    let creates = [1, 2, 3].map(|watch_id| {
        let create = v1::WatchCreate { watch_id, shared_progress: true, ..progress_of("quiet").into() };
        v1::WatchRequest { request: Some(v1::watch_request::Request::Create(create)) }
    });
    let mut service = WatchClient::new(NodeClient::new(&cluster.endpoints()[0]).channel());
    let requests = stream::iter(creates).chain(stream::pending());
    let mut responses = service.watch(requests).await.expect("a stream").into_inner();

    // A watch that is still starting reports by itself.
    eventually("a report covers all watches", SOON, async || {
        let report = next_progress(&mut responses).await;
        let covers_all = report.watch_id == 0 && report.busy_watch_ids.is_empty();
        if covers_all { Ok(()) } else { Err(format!("{report:?}")) }
    })
    .await;

    let mut ids = Vec::new();
    for _ in 0..3 {
        let report = next_progress(&mut responses).await;
        assert_eq!(report.header.expect("a header").revision, revision);
        ids.push(report.watch_id);
    }
    assert_eq!(ids, [0, 0, 0]);
    Ok(())
}

/// An idle watch gets no response of its own that could remind the client to cancel it.
#[tokio::test]
async fn the_member_forgets_many_idle_watches_that_are_dropped_at_once() -> Result<(), Error> {
    let cluster = embedded::start_with(1, |config| config.limits.watches_max = 300).await?;
    let client = embedded::client(&cluster);
    let _kept = client.watch("kept").await?;

    let watches = try_join_all((0..200).map(async |_| client.watch("quiet").await)).await?;
    drop(watches);

    let node = cluster.node(1);
    eventually("all other slots are free", SOON, async || {
        let watches = try_join_all((1..300).map(async |_| node.watch("quiet").await)).await;
        watches.map(drop).map_err(|error| error.to_string())
    })
    .await;
    Ok(())
}
