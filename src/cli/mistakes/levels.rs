//! Tips for consistency levels. They replace clap's, which may suggest a weaker level without a warning.

use quorate_types::{Consistency, Route, input::level};

use super::nearest;

/// Returns the tip for a value of `--consistency` that is no level.
pub fn for_value(typed: &str) -> String {
    let similar = || nearest(typed, level::names().map(|(name, _)| name));
    let tip = level::tip(typed, as_options).or_else(|| level::tip(similar()?, as_options));
    tip.unwrap_or_else(|| "`quorate get --help` explains each level".to_owned())
}

/// Returns the tip for an unknown option that names a kind of read, such as Consul's `-stale`.
pub fn for_option(command: &str, typed: &str) -> Option<String> {
    let word = typed.trim_start_matches('-').split('=').next()?;
    let is_read = matches!(command, "get" | "scan" | "bench");
    level::tip(word, as_options).filter(|_| is_read && word.len() > 1)
}

fn as_options(read: Consistency) -> String {
    match read.route {
        Route::Any => format!("`--consistency {}`", read.level),
        route => format!("`--consistency {} --route {route}`", read.level),
    }
}
