//! Minimal parsers for the files in `deploy/`.

use std::{collections::BTreeMap, fs, path::Path};

/// Reads a file, given its path relative to the repository root.
pub fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect("a file in the repository")
}

/// Returns the settings of a systemd unit.
pub fn systemd(text: &str) -> BTreeMap<String, String> {
    let settings = text.lines().filter(|line| !line.starts_with('#'));
    let settings = settings.filter_map(|line| line.split_once('='));
    settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// A container's command line and environment.
pub struct Container {
    pub command: String,
    pub health_check: String,
    pub variables: Vec<(String, String)>,
}

/// Reads ENTRYPOINT, CMD, HEALTHCHECK and ENV from the last build stage.
pub fn container(text: &str) -> Container {
    let joined = text.replace("\\\n", " ");
    let stage = joined.rsplit("\nFROM ").next().expect("a stage");
    let argument = |instruction: &str| {
        let line = stage.lines().find_map(|line| line.strip_prefix(instruction));
        line.unwrap_or_else(|| panic!("no {instruction}")).trim().to_owned()
    };
    let words = |instruction: &str| {
        let argument = argument(instruction);
        let list = argument.trim_start_matches(|letter| letter != '[');
        let words: Vec<String> = serde_json::from_str(list).expect("the exec form");
        words.join(" ")
    };
    let variables = argument("ENV");
    let variables = variables.split_whitespace().filter_map(|pair| pair.split_once('='));
    Container {
        command: format!("{} {}", words("ENTRYPOINT"), words("CMD")),
        health_check: words("HEALTHCHECK"),
        variables: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
    }
}
