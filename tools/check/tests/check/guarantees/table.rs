//! For each guarantee, the plainest histories that violate it, each with a twin that does not.
//!
//! A row is `first` (the file's first line), `fault`, `watch` or the number of a client, followed by fields. Rows are a
//! second apart, and take a millisecond unless they have a `ret`. `<right|wrong>` marks where the twins differ.

use quorate_check::coverage::Guarantee::{self, *};

pub struct Case {
    pub guarantee: Guarantee,
    pub anomaly: &'static str,
    pub rows: Vec<String>,
    /// The fields that are the wrong answer itself, or part of the request. Without one, the history is a different and
    /// correct one.
    pub essential: &'static [&'static str],
}

fn case(guarantee: Guarantee, anomaly: &'static str, rows: &[&str]) -> Case {
    Case { guarantee, anomaly, rows: rows.iter().map(|row| (*row).to_owned()).collect(), essential: &[] }
}

impl Case {
    fn resting_on(self, essential: &'static [&'static str]) -> Case {
        Case { essential, ..self }
    }
}

pub fn cases() -> Vec<Case> {
    [reads(), writes(), watches(), leases(), locks()].into_iter().flatten().collect()
}

const WRITE_1: &str = "1 'f':'write','key':'a','value':'1','revision':2";
const WRITE_2: &str = "1 'f':'write','key':'a','value':'2','revision':3";
const READ_1: &str = "2 'f':'read','key':'a','found':{'value':'1'},'revision':2";
const READ_2: &str = "2 'f':'read','key':'a','found':{'value':'2'},'revision':3";
const STALE_READ: &str = "2 'f':'read','key':'a','found':{'value':<'2'},'revision':3|'1'},'revision':2>";

fn reads() -> Vec<Case> {
    let at = |level: &str| format!("{STALE_READ},'level':{level}");
    let first_line = "first 'title':'t','command':'c','started':'2027-01-01T00:00:00Z','seed':1,'nodes':1,\
                      'clock_bound':0.05,'standard':'strict-serializable','complete':true";
    let foreign = "2 'f':'read','key':'b','found':<null|{'value':'9'}>,'revision':2";
    let late_start = "1 'f':'write','key':'b','value':'1','revision':5";
    let phantom = "2 'f':'read','key':'a','revision':6,'found':{'value':<'2'|'9'>,'mod_revision':6}";

    let write_both = "1 'f':'txn','done':true,'revision':2,'ret':5000000000,\
                      'steps':[{'write':'a','value':'1'},{'write':'b','value':'1'}]";
    let torn_range = "2 'f':'range','prefix':'','revision':2,'pairs':[{'key':'a','value':'1','mod_revision':2,\
                      'create_revision':2,'version':1}<,{'key':'b','value':'1'}|>]";
    let torn_txn = "2 'f':'txn','done':true,'revision':2,\
                    'steps':[{'read':'a','found':{'value':'1'}},{'read':'b','found':<{'value':'1'}|null>}]";
    let whole_txn = &torn_txn.replace("<{'value':'1'}|null>", "{'value':'1'}");

    let slow_range = "3 'f':'range','prefix':'','revision':3,'ret':2500000000,\
                      'pairs':[{'key':'a','value':'1'}<,{'key':'b','value':'1'}|>]";
    let write_b = "1 'f':'write','key':'b','value':'1','revision':2";
    let late_read = &READ_1.replace(":2", ":3");

    let clock = "fault 'kind':'clock','what':'slow','nodes':[1],'breaks':'bounded clock drift'";
    let confirmed = at("'lease-or-index','mechanism':'read_index','served':'linearizable','role':'leader'");
    let bounded = at("'bounded','max_age_ms':100,'staleness_bound':50000000");
    let own_read = at("'session','min_revision':3,'session':101");
    let current = format!("{READ_2},'level':'eventual'");
    let next_process = at("'eventual','session':102").replacen('2', "3", 1);

    vec![
        case(Linearizability, "stale-read", &[WRITE_1, WRITE_2, STALE_READ]),
        case(Linearizability, "phantom-read", &[first_line, WRITE_1, READ_1, foreign]),
        case(Linearizability, "phantom-read", &[late_start, &WRITE_2.replace(":3", ":6"), phantom]),
        case(Linearizability, "inconsistent-read", &[write_both, torn_range, "", "", "", "", READ_1]),
        case(
            Linearizability,
            "inconsistent-read",
            &[slow_range, write_b, &WRITE_1.replace(":2", ":3"), late_read],
        ),
        case(Transactions, "inconsistent-read", &[write_both, torn_txn, "", "", "", "", whole_txn]),
        case(Freshness, "stale-read", &[WRITE_1, READ_1, WRITE_2, STALE_READ]),
        case(LeaseReads, "stale-read", &[WRITE_1, WRITE_2, &at("'lease'")]),
        case(LeaseReads, "stale-read", &[WRITE_1, WRITE_2, clock, &confirmed]),
        case(BoundedReads, "stale-beyond-bound", &[WRITE_1, WRITE_2, &bounded]),
        case(SessionReads, "missed-own-write", &[WRITE_1, WRITE_2, &own_read]),
        case(EventualReads, "member-went-back", &[WRITE_1, WRITE_2, &current, &at("'eventual'")]),
        case(EventualReads, "member-went-back", &[WRITE_1, WRITE_2, &current, &next_process]),
    ]
}

fn writes() -> Vec<Case> {
    let cas = "2 'f':'cas','key':'a','old':'1','new':'3','swapped':<false,'revision':3|true,'revision':4>";
    let txn = |condition: &str| {
        format!(
            "2 'f':'txn','when':[{{'key':'a',{condition}}}],'steps':[{{'write':'a','value':'3'}}],\
             'done':<false,'revision':3|true,'revision':4>"
        )
    };

    let unanswered = "3 'f':'write','key':'b','value':'1','outcome':'info','error':'deadline'";
    let retried = "3 'f':'write','key':'b','value':'1','revision':3,'stored':true";
    let read_again = "2 'f':'read','key':'b','revision':4,'found':{'value':'1','create_revision':3,\
                      <'mod_revision':3,'version':1|'mod_revision':4,'version':2>}";

    let write = "1 'f':'write','key':'a','value':'1'";
    let read = "2 'f':'read','key':'a','found':<{'value':'1'}|null>";

    let weak = "first 'standard':'read-committed'";
    let add = "1 'f':'write','key':'set/1','value':'1'";
    let final_read = "2 'f':'range','prefix':'set/','part':'last','pairs':[<{'key':'set/1','value':'1'}|>]";
    let append =
        |element| format!("1 'f':'txn','done':true,'steps':[{{'append':'a','element':'{element}'}}]");
    let list = |who, fields, elements| {
        format!("{who} 'f':'txn','done':true,{fields}'steps':[{{'list':'a','elements':[{elements}]}}]")
    };
    let list_and_append = |who, from, to, elements| {
        format!(
            "{who} 'f':'txn','done':true,'steps':[{{'list':'{from}','elements':[{elements}]}},\
             {{'append':'{to}','element':'1'}}]"
        )
    };
    let last = "'part':'last',";

    vec![
        case(Conditions, "lost-update", &[WRITE_1, WRITE_2, cas]),
        case(Conditions, "lost-update", &[WRITE_1, WRITE_2, &txn("'value':'1'")]).resting_on(&["when"]),
        case(Conditions, "lost-update", &[WRITE_1, WRITE_2, &txn("'mod_revision':2")]).resting_on(&["when"]),
        case(AtMostOnce, "applied-twice", &[WRITE_1, unanswered, read_again]),
        case(AtMostOnce, "applied-twice", &[WRITE_1, retried, read_again]),
        case(Crashes, "lost-write", &[write, "fault 'kind':'kill'", read]),
        case(Durability, "lost-write", &[write, "fault 'kind':'kill-all','what':'power-cut'", read]),
        case(Retention, "lost-write", &[weak, add, final_read]),
        case(Retention, "lost-write", &[weak, &append(1), &list(2, last, "<'1'|>")]),
        case(
            Isolation(quorate_check::Standard::Serializability),
            "write-skew",
            &[
                "first 'standard':'serializable'",
                &list_and_append(1, "b", "a", ""),
                &list_and_append(2, "a", "b", "<'1'|>"),
            ],
        ),
    ]
}

fn watches() -> Vec<Case> {
    let open = "watch 'opened':{'from':2}";
    let first = "watch 'events':[{'key':'a','value':'1','revision':2,'create_revision':2,'version':1,'previous':null}]";
    let second = "watch 'events':[{'key':'a','value':'2','revision':3}]";
    let lost = &format!("<{first}|>");

    let delete = "1 'f':'delete','key':'a','existed':true,'revision':3";
    let lost_delete = "<watch 'events':[{'key':'a','revision':3}]|>";
    let progress = "watch 'progress':{'revision':<2|3>}";
    let [refused, reopened] = ["<watch 'cancelled':{'compacted':3}|>", "<watch 'opened':{'from':3}|>"];
    let cancelled = "watch 'cancelled':{'why':'compacted','compacted':<4|3>}";

    let write = "1 'f':'write','key':'a','value':'3','revision':4";
    let early = "watch 'events':[{'key':'a','value':<'3','revision':4|'2','revision':3>}]";

    // An event without a value is a deletion.
    let cases = [
        case(WatchEvents, "watch-gap", &[open, WRITE_1, lost, WRITE_2, second]),
        case(
            WatchEvents,
            "watch-gap",
            &[open, WRITE_1, first, delete, lost_delete, "watch 'progress':{'revision':3}"],
        ),
        case(WatchLiveness, "watch-stalled", &[open, WRITE_1, lost, "watch 'cancelled':{'why':'drained'}"]),
        case(WatchCatchUp, "watch-gap", &[WRITE_1, open, lost, WRITE_2, second]),
        case(WatchProgress, "watch-bookmark", &[open, WRITE_1, first, WRITE_2, progress, second]),
        case(WatchCompaction, "watch-gap", &[WRITE_1, WRITE_2, open, refused, reopened, second]),
        case(WatchCompaction, "watch-cancel", &[open, WRITE_1, first, WRITE_2, write, cancelled]),
        case(WatchFuture, "watch-filter", &[WRITE_1, "watch 'opened':{'from':4}", WRITE_2, write, early]),
    ];
    cases.into_iter().map(|case| case.resting_on(&["value"])).collect()
}

fn leases() -> Vec<Case> {
    let grant = "1 'f':'grant','lease':7,'ttl':2500000000";
    let attach = "1 'f':'attach','lease':7,'key':'a','value':'1','revision':2";
    let attach_b = "1 'f':'attach','lease':7,'key':'b','value':'2','revision':3";
    let renew = |ttl| format!("1 'f':'keep-alive','lease':7,'ttl':{ttl}");

    let kept = "2 'f':'read','key':'a','found':<null,'revision':3|{'value':'1'},'revision':2>";
    let gone = "2 'f':'read','key':'a','found':null,'revision':3";
    let deleted = "watch 'events':[{'key':'a','revision':3}]";
    let split = "watch 'events':[{'key':'a','revision':4},{'key':'b','revision':<4|5>}]";
    let wait = [""; 8];

    vec![
        case(LeaseLifetime, "lease-early", &[grant, "", &renew("2500000000"), &renew("<2500000000|0>")]),
        case(
            LeaseLifetime,
            "lease-early",
            &[grant, attach, &format!("<|{deleted}>"), &format!("<{deleted}|>")],
        ),
        case(
            LeaseExpiry,
            "lease-late",
            &[&["fault 'kind':'kill'", grant, attach][..], &wait, &[kept]].concat(),
        ),
        case(LeaseRevocation, "lease-not-revoked", &[grant, attach, "1 'f':'revoke','lease':7", kept]),
        case(LeaseEnd, "lease-early", &[grant, attach, "", gone, &renew("<0|2500000000>")]),
        case(LeaseKeys, "lease-split", &[grant, attach, attach_b, "watch 'opened':{'from':4}", split]),
    ]
}

fn locks() -> Vec<Case> {
    let first = "1 'f':'acquire','lock':'l','token':5,'revision':5,'sure_until':1500000000";
    let long = &first.replace("1500000000", "9000000000");
    let renew = "1 'f':'renew','lock':'l','token':5,'sure_until':9000000000";
    let release = "1 'f':'release','lock':'l','token':5,'revision':6";
    let next = "2 'f':'acquire','lock':'l','token':6,'revision':6,'sure_until':9000000000";
    let rival = "2 'f':'acquire','lock':'l',<'outcome':'fail'|'token':6,'sure_until':9000000000>";
    let waiting =
        "2 'f':'acquire','lock':'l','token':6,'sure_until':9000000000,'ret':<2500000000|1500000000>";

    let guarded = |token, fields| {
        format!("'f':'guarded','lock':'l','token':{token},'key':'a','value':'{token}',{fields}")
    };
    let late = &format!("1 {}", guarded(5, "'done':<false|true,'revision':8>"));
    let slow = &format!("3 {}", guarded(5, "'ret':8000000000,'done':<false|true,'revision':8>"));
    let successor = &format!("2 {}", guarded(6, "'done':true,'revision':7"));
    let again = &format!("1 {}", guarded(5, "'done':false"));
    let refused = &format!("1 {}", guarded(5, "'done':<true,'revision':6|false>"));

    let waiter = |who: u64, token| {
        let (ret, until) = ((who + 1) * 1_000_000_000, (who + 2) * 1_000_000_000);
        format!("{who} 'f':'acquire','lock':'l','token':{token},'ret':{ret},'sure_until':{until}")
    };

    vec![
        case(MutualExclusion, "split-brain-lock", &[first, rival]),
        case(MutualExclusion, "split-brain-lock", &[first, renew, rival]),
        case(MutualExclusion, "split-brain-lock", &[long, waiting, release]),
        case(Tokens, "token-order", &[first, "", &next.replace("'token':6", "'token':<6|4>")]),
        case(WaiterOrder, "waiter-order", &[first, &waiter(2, "<6|7>"), &waiter(3, "<7|6>")]),
        case(LeaseLifetime, "lock-lost-early", &[first, renew, refused]),
        case(Fencing, "stale-token-write", &[first, "", next, late]),
        case(Fencing, "stale-token-write", &[first, "", next, successor, late]),
        case(Fencing, "stale-token-write", &[successor, late]),
        case(Fencing, "stale-token-write", &[first, slow, next, successor, again]),
        case(Fencing, "guard-after-release", &[first, release, late, next, again]),
        case(Fencing, "guard-after-release", &[first, slow, release, next, again]),
    ]
}
