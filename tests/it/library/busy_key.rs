//! Every replica gets its turn at a key that all of them keep updating.

use std::cell::Cell;

use futures::future::try_join_all;
use quorate::Error;

use crate::support::{embedded, members::Members};

#[tokio::test]
async fn the_leader_does_not_starve_the_followers() -> Result<(), Error> {
    let members = Members::on_idle_time(embedded::quick_and_stable).await;
    let total = Cell::new(0);

    let updates_by = async |id| {
        let mut own = 0;
        while total.get() < 300 {
            members.node(id).update("busy", |_| "").await?;
            own += 1;
            total.set(total.get() + 1);
        }
        Ok::<_, Error>(own)
    };
    let counts = try_join_all([1, 2, 3].map(updates_by)).await?;

    assert!(counts.iter().all(|count| count * 20 >= total.get()), "{counts:?}");
    assert_eq!(members.node(1).get("busy").await?.kv.map(|pair| pair.version), Some(total.get()));
    Ok(())
}
