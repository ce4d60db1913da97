//! Tests what a weaker standard means for histories that are more than timed transactions over lists.

use quorate_check::{
    Findings, Options, Standard, Verdict,
    format::{self, Hints},
};

fn check(file: &str, standard: Standard) -> Findings {
    let recording = format::load(file.as_bytes(), &Hints::default()).unwrap();
    recording.check(&Options { standard, ..Options::default() })
}

/// Checks operations that run one after another, each in a process of its own.
fn check_rows(rows: &[&str], standard: Standard) -> Findings {
    let mut file = "{'quorate_history':1}\n".to_owned();
    for (index, fields) in (1..).zip(rows) {
        file += &format!(
            "{{'index':{index},'process':{index},'call':{index}000000000,'ret':{index}500000000,'outcome':'ok',{fields}}}\n"
        );
    }
    check(&file.replace('\'', "\""), standard)
}

const APPEND: &str = "'f':'txn','done':true,'steps':[{'append':'x','element':'1'}]";
const STALE_LIST: &str = "'f':'txn','done':true,'steps':[{'list':'x','elements':[]}]";

#[test]
fn registers_beside_lists_must_still_be_linearizable() {
    let [first, second] = [1, 2].map(|value| format!("'f':'write','key':'r','value':'{value}'"));
    let stale = "'f':'read','key':'r','found':{'value':'1'}";
    let findings = check_rows(&[APPEND, STALE_LIST, &first, &second, stale], Standard::Serializability);

    let anomalies: Vec<_> = findings.violations.iter().map(|violation| violation.anomaly).collect();
    assert_eq!(anomalies, ["stale-read"]);
    assert_eq!(findings.isolation().strongest(), Some(Standard::Serializability));
}

#[test]
fn a_list_that_a_plain_read_also_uses_is_not_vouched_for() {
    let findings = check_rows(&[APPEND, "'f':'read','key':'x','found':null"], Standard::Serializability);
    assert_eq!((findings.verdict(), findings.isolation().strongest()), (Verdict::Unknown, None));
}

#[test]
fn revisions_do_not_make_a_stale_transaction_a_violation() {
    let rows = [&*format!("{APPEND},'revision':2"), &format!("{STALE_LIST},'revision':1")];
    assert_eq!(check_rows(&rows, Standard::StrictSerializability).verdict(), Verdict::Violated);

    let findings = check_rows(&rows, Standard::Serializability);
    assert_eq!(findings.verdict(), Verdict::Ok, "{findings:?}");
    let counts = &findings.guarantees["linearizable"]["linearizable"];
    assert_eq!((counts.promised, counts.violations), (false, 1));
}

#[test]
fn transactions_without_times_meet_at_most_serializability() {
    let file = "{:process 0 :type :ok :value [[:append 1 1]]} {:process 1 :type :ok :value [[:r 1 [1]]]}";
    for (standard, verdict) in
        [(Standard::Serializability, Verdict::Ok), (Standard::StrictSerializability, Verdict::Unknown)]
    {
        let findings = check(file, standard);
        assert_eq!(
            (findings.verdict(), findings.isolation().strongest()),
            (verdict, Some(Standard::Serializability))
        );
    }
}

#[test]
fn a_history_that_proves_nothing_meets_no_standard() {
    let findings = check_rows(&[STALE_LIST], Standard::ReadCommitted);
    assert_eq!((findings.verdict(), findings.isolation().strongest()), (Verdict::Void, None));
}

#[test]
fn a_dirty_read_of_a_register_has_its_name_under_every_standard() {
    for standard in Standard::ALL {
        let findings = check(include_str!("../histories/register-intermediate-read.edn"), standard);
        let anomalies: Vec<_> = findings.gravest().iter().map(|violation| violation.anomaly).collect();
        assert_eq!((anomalies, findings.isolation().strongest()), (vec!["G1b"], None), "{standard}");
    }
}

#[test]
fn a_weaker_standard_allows_stale_reads_of_a_set_but_no_loss() {
    let add = "{:process 0 :type :invoke :f :add :value 1} {:process 0 :type :ok :f :add :value 1}";
    let read = |f, found| {
        format!("{{:process 1 :type :invoke :f :{f}}} {{:process 1 :type :ok :f :{f} :value [{found}]}}")
    };
    let (stale, kept, lost) = (read("read", ""), read("final-read", "1"), read("final-read", ""));

    for (reads, weak) in [
        (format!("{stale} {kept}"), Verdict::Ok),
        (format!("{stale} {lost}"), Verdict::Violated),
        // Without a final read, this may be either.
        (stale.clone(), Verdict::Unknown),
    ] {
        for standard in Standard::ALL {
            let expected = if standard.is_strict() { Verdict::Violated } else { weak };
            assert_eq!(check(&format!("{add} {reads}"), standard).verdict(), expected, "{standard}: {reads}");
        }
    }

    let passed = check(&format!("{add} {stale} {kept}"), Standard::ReadCommitted);
    let promises: Vec<_> = passed.coverage().checked().map(|(checked, _)| checked.promise()).collect();
    assert_eq!(promises, ["No acknowledged write is lost."]);
    assert!(
        passed.isolation().in_words(passed.coverage()).unwrap().ends_with("Found, but allowed: stale-read.")
    );
}

#[test]
fn a_register_that_is_written_once_is_not_a_set() {
    let rows = ["'f':'write','key':'r','value':'1'", "'f':'read','key':'r','found':null"];
    assert_eq!(check_rows(&rows, Standard::ReadCommitted).verdict(), Verdict::Violated);
}
