//! Tests that the examples in docs/history-format.md are valid histories without violations.

use quorate_check::{
    self as check, Options, Verdict,
    format::{self, Format},
};

/// Returns the document's fenced code blocks for `language`.
fn examples(language: &str) -> Vec<String> {
    let text = include_str!("../../../../docs/history-format.md");
    let fence = format!("```{language}\n");
    text.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap_or("").to_owned()).collect()
}

#[test]
fn the_examples_are_histories_without_violations() {
    let (jsonl, edn) = (examples("json"), examples("clojure"));
    assert_eq!((jsonl.len(), edn.len()), (1, 2));
    let jsonl = jsonl.into_iter().map(|example| (example, Format::Jsonl));
    // Skip the second EDN example. It is only an excerpt, so it reads elements whose appends are not shown.
    let edn = edn.into_iter().take(1).map(|example| (example, Format::Edn));
    for (example, format) in jsonl.chain(edn) {
        let history =
            format::read(example.as_bytes(), format).unwrap_or_else(|error| panic!("{error}: {example}"));
        let findings = check::check(&history, &Options::default());
        assert_eq!(findings.verdict(), Verdict::Ok, "{:?}", findings.violations);
    }
}
