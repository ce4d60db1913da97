//! A member's volume is mounted on the machine of another member, so that two members have one address.

use std::array;

use super::{Machine, list, serve::serve, voters};
use crate::support::{SOON, eventually};

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_displaced_member_is_reported_until_the_operator_removes_it() {
    let mut machines: [_; 5] = array::from_fn(|_| Machine::new());
    let peers = list(&machines);
    machines.iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    let ids = voters(&machines, &[]).await;

    // The last machine's volume moves to the fourth, whose own volume is lost. The last machine starts empty.
    let [first, _, _, fourth, last] = &mut machines;
    fourth.stop().await;
    last.stop().await;
    fourth.mount(&last.unmount());
    serve(fourth, &peers, &[]);
    eventually("the move is committed", SOON, async || {
        let listed = first.cli(&["members"]).stdout;
        if listed.matches(&fourth.peer).count() == 2 { Ok(()) } else { Err(listed) }
    })
    .await;
    serve(last, &peers, &[]);
    last.wait_until_ready().await;

    let displaced = ids[3].to_string();
    let health = first.cli(&["health"]).expect(1).stdout;
    assert!(health.contains(&format!("member {displaced} ")), "{health}");

    eventually("the operator removes the member", SOON, async || {
        let removal = first.cli(&["member", "remove", &displaced]);
        // An earlier attempt may have succeeded without an answer.
        let is_removed = removal.code == Some(0) || removal.stderr.contains("has no member");
        is_removed.then_some(()).ok_or(removal.stderr)
    })
    .await;
    assert_eq!(voters(&machines, &[]).await[3..], [ids[4], 6]);
}
