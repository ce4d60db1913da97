//! Tests the words of every verdict.

use quorate_check::{
    History, Options, check,
    format::{self, Format},
    headline::Conclusion,
};

const WRITES: [&str; 2] =
    ["'f':'write','key':'a','value':'1','revision':2", "'f':'write','key':'a','value':'2','revision':3"];

const CURRENT: &str = "'f':'read','key':'a','found':{'value':'2'},'revision':3";
const STALE: &str = "'f':'read','key':'a','found':{'value':'1'},'revision':2";
const STALE_LEASE: &str =
    "'f':'read','key':'a','found':{'value':'1'},'revision':2,'level':'lease','node':2,'staleness_bound':0";
const STALE_BOUNDED: &str =
    "'f':'read','key':'a','found':{'value':'1'},'revision':2,'level':'bounded','max_age_ms':1,'node':2";
const STALE_EVENTUAL: &str = "'f':'read','key':'a','found':{'value':'1'},'revision':2,'level':'eventual'";
const UNDERSTATED: &str =
    "'f':'read','key':'a','found':{'value':'1'},'revision':2,'level':'eventual','node':2,'staleness_bound':0";
const UNMEASURED: &str = "'f':'read','key':'a','found':{'value':'2'},'level':'eventual'";

/// The clocks of members 1 and 2 are slow throughout, and the reads that have a member ask member 2.
fn history(reads: &[&str]) -> History {
    let mut file = "{'quorate_history':1}\n".to_owned();
    for member in 1..=2 {
        let what = format!("'what':'slow clock of member {member}','nodes':[{member}]");
        file += &format!(
            "{{'fault':{{'kind':'clock',{what},'from':0,'landed':true,'breaks':'drift {member}'}}}}\n"
        );
    }
    for (index, fields) in (1..).zip(WRITES.iter().chain(reads)) {
        let times = format!("'call':{index}000000000,'ret':{index}100000000");
        file += &format!("{{'index':{index},'process':{index},{times},'outcome':'ok',{fields}}}\n");
    }

    format::read(file.replace('\'', "\"").as_bytes(), Format::Jsonl).unwrap()
}

fn conclusion(reads: &[&str]) -> Conclusion {
    let history = history(reads);
    Conclusion::new(&history, &check(&history, &Options::default()))
}

fn line(conclusion: &Conclusion) -> String {
    let headline = conclusion.headline();
    format!("{}: {}", headline.label.name(), headline.text)
}

#[test]
fn each_verdict_has_its_words() {
    let clock = "under a faulty clock (slow clock of member 2)";
    let rest = "There were no other violations in";
    let unmeasured = "1 reads at weak levels were not checked, because they contain no revision";

    let table: [(&[&str], String); 9] = [
        (&[CURRENT], "ok: no violations in 3 operations".into()),
        (&[STALE_EVENTUAL], "ok: no violations in 3 operations".into()),
        (&[STALE_LEASE, STALE_LEASE], format!("excused: 2 stale `lease` reads {clock}. {rest} 4 operations")),
        (&[STALE_BOUNDED], format!("excused: 1 violation for `bounded` {clock}. {rest} 3 operations")),
        (
            &[STALE_LEASE, STALE_BOUNDED],
            format!(
                "excused: 1 stale `lease` read and 1 violation for `bounded` {clock}. {rest} 4 operations"
            ),
        ),
        (&[UNDERSTATED], format!("excused: 1 understated age for `eventual` {clock}. {rest} 3 operations")),
        (&[UNMEASURED], format!("unknown: the check is incomplete: {unmeasured}")),
        (
            &[UNMEASURED, STALE_LEASE],
            format!("unknown: the check is incomplete: {unmeasured}. Excused: 1 stale `lease` read {clock}"),
        ),
        // Three tiers find this read.
        (&[STALE], "VIOLATED: 3 violations in 3 operations".into()),
    ];
    for (reads, expected) in table {
        assert_eq!(line(&conclusion(reads)), expected);
    }

    let empty = History::default();
    let void = Conclusion::new(&empty, &check(&empty, &Options::default()));
    assert_eq!(line(&void), "void: the history proves too little: the history contains no operations");
}

#[test]
fn the_parts_of_a_long_history_add_up() {
    let mut total = Conclusion::default();
    total.excused.add(conclusion(&[STALE_LEASE]).excused);
    total.excused.add(conclusion(&[STALE_LEASE]).excused);

    let expected = "excused: 2 stale `lease` reads under a faulty clock (slow clock of member 2). There were no other \
                    violations";
    assert_eq!(line(&total), expected);
}

#[test]
fn every_clock_that_excuses_a_read_is_an_assumption_and_must_have_landed() {
    let at_first_member = STALE_LEASE.replace("'node':2", "'node':1");
    let mut history = history(&[&at_first_member, STALE_LEASE]);
    let assumed = quorate_check::assumptions(&history, &check(&history, &Options::default())).join("\n");
    assert!(assumed.contains("drift 1") && assumed.contains("drift 2"), "{assumed}");

    history.faults[0].landed = false;
    assert_eq!(check(&history, &Options::default()).verdict(), quorate_check::Verdict::Unknown);
}
