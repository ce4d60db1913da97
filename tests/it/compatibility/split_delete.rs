//! `del` splits a range that is too large for one write. Log format 2 has a limit that a test can reach.

use serde_json::Value;

use super::{
    contents::BULK,
    members::Members,
    release::{Release, WAL},
};
use crate::support::cli;

#[tokio::test(flavor = "multi_thread")]
async fn a_split_delete_prints_the_revisions_that_undo_it() {
    let mut members = Members::of(&Release::second(), WAL);
    members.start(&[]).await;
    let run = |arguments: &[&str]| {
        let options = ["--endpoints", members.client_addr(1), "--timeout", "30s", "-o", "json"];
        let output = cli::run(&[arguments, &options].concat()).expect(0).stdout;
        serde_json::from_str::<Value>(output.lines().last().unwrap()).unwrap()
    };

    let deleted = run(&["del", BULK, "--prefix"]);
    let last = deleted["header"]["revision"].as_u64().unwrap();
    assert_eq!(deleted["deleted"], 10_050);
    assert_eq!(deleted["revisions"], format!("{}..{last}", last - 2));

    let undone = run(&["undo", deleted["revisions"].as_str().unwrap(), BULK, "--prefix"]);
    assert_eq!(undone["restored"], 10_050);
}
