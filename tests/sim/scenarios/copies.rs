//! Scenarios in which a copy of a member's machine boots on another host.

use std::sync::Arc;

use quorate_types::mutant::Mutant;
use tokio::time::sleep;

use super::{Scenario, Stage};
use crate::{
    workload::LIVENESS,
    world::{COPY, MemberCopy, ms, now},
};

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("a_current_copy_boots_during_a_partition", 3, |s| Box::pin(current_copy(s)))
            .catches(Mutant::CallerUnchecked, "durable quorum: "),
        Scenario::new("an_old_copy_boots_during_a_partition", 3, |s| Box::pin(old_copy(s, false))),
        Scenario::new("an_old_copy_announces_its_address_during_a_partition", 3, |s| {
            Box::pin(old_copy(s, true))
        })
        .catches(Mutant::MoveUnchecked, "durable quorum: "),
    ]
}

/// The copy has every entry that the cut-off member has, so it could win that member's vote.
async fn current_copy(stage: Arc<Stage>) {
    let (cut_off, original) = followers(&stage).await;
    stage.hold(cut_off).await;
    write(&stage).await;
    split_and_repair(&stage, cut_off, MemberCopy::of(stage.member(original))).await;
}

/// The copy lacks entries, so the cut-off member could win its vote.
async fn old_copy(stage: Arc<Stage>, has_own_address: bool) {
    let (cut_off, original) = followers(&stage).await;
    let copy = MemberCopy::of(stage.member(original));
    write(&stage).await;
    stage.hold(cut_off).await;
    split_and_repair(&stage, cut_off, if has_own_address { copy.with_own_address() } else { copy }).await;
}

async fn followers(stage: &Stage) -> (u64, u64) {
    write(stage).await;
    let followers = stage.others(stage.leader(None).await);
    (followers[0], followers[1])
}

/// Writes a key, and gives all members time to store it.
async fn write(stage: &Stage) {
    stage.put_until_acked(&stage.client_for(&[1, 2, 3], ms(2000)), "k").await;
    sleep(ms(1500)).await;
}

/// Boots the copy beside the member `cut_off`, and writes on both sides. After the repair, the copy must stop.
async fn split_and_repair(stage: &Stage, cut_off: u64, copy: MemberCopy) {
    let (copy, majority) = (Arc::new(copy), stage.others(cut_off));
    let names: Vec<_> = majority.iter().map(|id| stage.member(*id).name()).collect();
    let (booting, behind) = (copy.clone(), names.clone());
    let boot = move |sim: &mut turmoil::Sim<'static>| {
        sim.host(COPY, move || booting.clone().run());
        behind.iter().for_each(|name| sim.hold(COPY, name.as_str()));
    };
    stage.order(boot).await;
    sleep(ms(10_000)).await;
    for side in [&[cut_off][..], &majority] {
        stage.put(&stage.client_for(side, ms(2000)), "k", 0).await;
    }
    stage.heal().await;
    stage.order(move |sim| names.iter().for_each(|name| sim.release(COPY, name.as_str()))).await;
    let deadline = now() + LIVENESS;
    while copy.refusal().is_none() && now() < deadline {
        sleep(ms(100)).await;
    }
    let refusal = copy.refusal();
    assert!(
        refusal.is_some_and(|why| why.contains("is still running at")),
        "copies: the copy reports {refusal:?}"
    );
}
