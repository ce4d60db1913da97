//! Recognizes what a user probably meant: by a misspelled name, by a name from etcd (`etcd`) or another tool
//! (`guesses`, `levels`), and by a variable that nothing reads (`variables`, and `otel` for those of OpenTelemetry).

pub mod etcd;
pub mod guesses;
pub mod levels;
mod otel;
pub mod variables;

/// How similar a name must be to be suggested, from 0 to 1.
const SIMILARITY_MIN: f64 = 0.6;

/// Returns the known name that is most like `typed`, if any is much like it.
pub fn nearest<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let plain = |name: &str| name.to_ascii_lowercase().replace('-', "_");
    // Pairs of letters catch words that are added or swapped, and the edit distance catches slips in short names.
    let similarity =
        |a: &str, b: &str| strsim::sorensen_dice(a, b).max(strsim::normalized_damerau_levenshtein(a, b));
    let scored = known.into_iter().map(|name| (similarity(&plain(typed), &plain(name)), name));
    scored
        .filter(|(score, _)| *score >= SIMILARITY_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, name)| name)
}
