//! For each guarantee, the plainest history that violates it, and its twin that does not. The twin must count as a
//! chance, so a row of the verdict vouches only for what can fail.
//!
//! A history cannot show the other guarantees. `quorate-lab` tests `old-revisions` and `waiter-order`, and
//! `tests/it/process/torture_client` those of the user's client.

use super::{
    Guarantee::{self, *},
    Status,
};
use crate::{
    Findings, Options, Verdict,
    format::{self, Format},
};

/// Checks rows that are a second apart. A row is `fault`, `watch` or the number of a client, followed by fields.
/// `<right|wrong>` marks where the two histories differ.
fn check(rows: &[&str], is_wrong: bool) -> Findings {
    let mut file = "{'quorate_history':1}\n".to_owned();
    for (index, row) in (0u64..).zip(rows) {
        let row = match row.split(['<', '|', '>']).collect::<Vec<_>>()[..] {
            [start, right, wrong, end] => [start, if is_wrong { wrong } else { right }, end].concat(),
            _ => (*row).to_owned(),
        };
        let Some((who, fields)) = row.split_once(' ') else { continue };

        let call = index * 1_000_000_000;
        let ret = call + 1_000_000;
        let outcome = if fields.contains("outcome") { "" } else { "'outcome':'ok'," };
        file += &match who {
            "fault" => format!("{{'fault':{{'from':{call},'to':{ret},'landed':true,{fields}}}}}\n"),
            "watch" => format!("{{'watch':1,'prefix':'','at':{call},{fields}}}\n"),
            _ => format!("{{'index':{index},'process':{who},'call':{call},'ret':{ret},{outcome}{fields}}}\n"),
        };
    }

    let file = file.replace('\'', "\"");
    crate::check(&format::read(file.as_bytes(), Format::Jsonl).expect(&file), &Options::default())
}

#[track_caller]
fn can_fail(guarantee: Guarantee, anomaly: &str, rows: &[&str]) {
    let right = check(rows, false);
    assert_eq!(right.verdict(), Verdict::Ok, "{right:?}");
    assert_eq!(right.status(guarantee), Status::Kept, "{:?}", right.coverage());

    let wrong = check(rows, true);
    assert!(wrong.violations.iter().any(|violation| violation.anomaly == anomaly), "{wrong:?}");

    // The anomalies of these guarantees are counted against a more general one.
    let is_special_case = matches!(
        guarantee,
        Freshness | Crashes | Durability | WatchCatchUp | WatchCompaction | WatchFuture | LeaseEnd
    );
    assert!(is_special_case || wrong.status(guarantee) == Status::Violated, "{wrong:?}");
}

const WRITE_1: &str = "1 'f':'write','key':'a','value':'1','revision':1";
const WRITE_2: &str = "1 'f':'write','key':'a','value':'2','revision':2";
const READ_1: &str = "2 'f':'read','key':'a','found':{'value':'1'},'revision':1";
const READ_2: &str = "2 'f':'read','key':'a','found':{'value':'2'},'revision':2";
const STALE_READ: &str = "2 'f':'read','key':'a','found':{'value':<'2'},'revision':2|'1'},'revision':1>";

#[test]
fn each_guarantee_of_reads_can_fail() {
    can_fail(Linearizability, "stale-read", &[WRITE_1, WRITE_2, STALE_READ]);
    can_fail(Freshness, "stale-read", &[WRITE_1, READ_1, WRITE_2, STALE_READ]);

    let at = |level: &str| format!("{STALE_READ},'node':1,'level':{level}");
    can_fail(LeaseReads, "stale-read", &[WRITE_1, WRITE_2, &at("'lease'")]);
    can_fail(BoundedReads, "stale-beyond-bound", &[WRITE_1, WRITE_2, &at("'bounded','max_age_ms':100")]);
    can_fail(
        SessionReads,
        "missed-own-write",
        &[WRITE_1, WRITE_2, &at("'session','min_revision':2,'session':1")],
    );

    let current = format!("{READ_2},'node':1,'level':'eventual'");
    can_fail(EventualReads, "member-went-back", &[WRITE_1, WRITE_2, &current, &at("'eventual'")]);
}

#[test]
fn each_guarantee_of_writes_can_fail() {
    let cas = "2 'f':'cas','key':'a','old':'1','new':'3','swapped':<false,'revision':2|true,'revision':3>";
    can_fail(Conditions, "lost-update", &[WRITE_1, WRITE_2, cas]);

    let write_both = "1 'f':'txn','done':true,'steps':[{'write':'a','value':'1'},{'write':'b','value':'1'}]";
    let read_half = "2 'f':'txn','done':true,'steps':[{'read':'a','found':{'value':'1'}},\
                     {'read':'b','found':<{'value':'1'}|null>}]";
    can_fail(Transactions, "stale-read", &[write_both, read_half]);

    let unanswered = "3 'f':'write','key':'b','value':'1','outcome':'info'";
    let read_again = "2 'f':'read','key':'b','revision':3,'found':{'value':'1','create_revision':2,\
                      <'mod_revision':2,'version':1|'mod_revision':3,'version':2>}";
    can_fail(AtMostOnce, "applied-twice", &[WRITE_1, unanswered, read_again]);

    let write = "1 'f':'write','key':'a','value':'1'";
    let read = "2 'f':'read','key':'a','found':<{'value':'1'}|null>";
    can_fail(Crashes, "lost-write", &[write, "fault 'kind':'kill'", read]);
    can_fail(Durability, "lost-write", &[write, "fault 'kind':'kill-all','what':'power-cut'", read]);
}

const OPEN: &str = "watch 'opened':{'from':1}";

#[test]
fn each_guarantee_of_watches_can_fail() {
    let first = "watch 'events':[{'key':'a','value':'1','revision':1}]";
    let second = "watch 'events':[{'key':'a','value':'2','revision':2}]";
    let lost = &format!("<{first}|>");
    can_fail(WatchEvents, "watch-gap", &[OPEN, WRITE_1, lost, WRITE_2, second]);
    can_fail(WatchLiveness, "watch-stalled", &[OPEN, WRITE_1, lost, "watch 'cancelled':{'why':'drained'}"]);
    can_fail(WatchCatchUp, "watch-gap", &[WRITE_1, OPEN, lost, WRITE_2, second]);
    can_fail(
        WatchProgress,
        "watch-bookmark",
        &[OPEN, WRITE_1, first, WRITE_2, "watch 'progress':{'revision':<1|2>}", second],
    );

    let [refused, reopened] = ["<watch 'cancelled':{'compacted':2}|>", "<watch 'opened':{'from':2}|>"];
    can_fail(WatchCompaction, "watch-gap", &[WRITE_1, WRITE_2, OPEN, refused, reopened, second]);

    let write = "1 'f':'write','key':'a','value':'3','revision':3";
    let early = "watch 'events':[{'key':'a','value':<'3','revision':3|'2','revision':2>}]";
    can_fail(WatchFuture, "watch-filter", &[WRITE_1, "watch 'opened':{'from':3}", WRITE_2, write, early]);
}

#[test]
fn each_guarantee_of_leases_can_fail() {
    let grant = "1 'f':'grant','lease':7,'ttl':2500000000,'term':1";
    let attach = "1 'f':'attach','lease':7,'key':'a','value':'1','revision':1";
    let renew = "1 'f':'keep-alive','lease':7,'ttl':2500000000";
    can_fail(
        LeaseLifetime,
        "lease-early",
        &[grant, "", renew, "1 'f':'keep-alive','lease':7,'ttl':<2500000000|0>"],
    );

    let kept = "2 'f':'read','key':'a','term':1,'found':<null,'revision':2|{'value':'1'},'revision':1>";
    can_fail(LeaseExpiry, "lease-late", &[&[grant, attach][..], &[""; 8], &[kept]].concat());
    can_fail(LeaseRevocation, "lease-not-revoked", &[grant, attach, "1 'f':'revoke','lease':7", kept]);

    let gone = "2 'f':'read','key':'a','found':null,'revision':2";
    can_fail(
        LeaseEnd,
        "lease-early",
        &[grant, attach, "", gone, "1 'f':'keep-alive','lease':7,'ttl':<0|2500000000>"],
    );

    let attach_b = "1 'f':'attach','lease':7,'key':'b','value':'2','revision':2";
    let deleted =
        "watch 'events':[{'key':'a','value':null,'revision':3},{'key':'b','value':null,'revision':<3|4>}]";
    can_fail(LeaseKeys, "lease-split", &[grant, attach, attach_b, "watch 'opened':{'from':3}", deleted]);
}

#[test]
fn each_guarantee_of_locks_can_fail() {
    let first = "1 'f':'acquire','lock':'l','token':5,'revision':5,'sure_until':1500000000";
    let rival = "2 'f':'acquire','lock':'l',<'outcome':'fail'|'token':6,'sure_until':9000000000>";
    can_fail(MutualExclusion, "split-brain-lock", &[first, rival]);
    can_fail(Tokens, "token-order", &[first, "", "2 'f':'acquire','lock':'l','token':<6|4>"]);

    let late = "1 'f':'guarded','lock':'l','token':5,'key':'a','value':'1','done':<false|true,'revision':7>";
    can_fail(Fencing, "stale-token-write", &[first, "", "2 'f':'acquire','lock':'l','token':6", late]);
}
