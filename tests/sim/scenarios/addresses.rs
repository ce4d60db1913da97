//! Scenarios in which addresses move.

use std::sync::Arc;

use quorate_types::{Level, mutant::Mutant};
use tokio::time::sleep;

use super::{Scenario, Stage};
use crate::world::{Loss, ms, swap_names};

pub fn scenarios() -> Vec<Scenario> {
    let swap = Scenario::new("followers_swap_their_addresses", 3, |s| Box::pin(swap(s)));
    vec![swap.catches(Mutant::WrongPeerKept, "addresses: ")]
}

async fn swap(stage: Arc<Stage>) {
    let followers = stage.others(stage.leader(None).await);
    swap_names(Some((followers[0], followers[1])));
    for id in &followers {
        stage.crash(*id, Loss::Some, true).await;
    }
    sleep(ms(4000)).await;
    swap_names(None);
    sleep(ms(4000)).await;
    for id in 1..=3 {
        let client = stage.client_for(&[id], ms(5000));
        assert!(stage.read(&client, Level::Linearizable, id).await, "addresses: n{id} has not rejoined");
    }
}
