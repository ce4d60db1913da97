//! Tests that the examples in docs/history-format.md are valid histories without violations.

use quorate_check::Verdict;

use crate::forms::check;

/// Returns the document's fenced code blocks for `language`.
fn examples(language: &str) -> Vec<String> {
    let text = include_str!("../../../../docs/history-format.md");
    let fence = format!("```{language}\n");
    text.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap_or("").to_owned()).collect()
}

#[test]
fn the_examples_are_histories_without_violations() {
    let (json, log, edn) = (examples("json"), examples("text"), examples("clojure"));
    assert_eq!((json.len(), log.len(), edn.len()), (2, 1, 2));
    // Skip the second EDN example. It is only an excerpt, so it reads elements whose appends are not shown.
    for example in json.iter().chain(&log).chain(&edn[..1]) {
        let findings = check(example);
        assert_eq!(findings.verdict(), Verdict::Ok, "{:?}", findings.violations);
    }
}
