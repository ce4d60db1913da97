//! Formats the `undo` commands that `history` and `undo` offer, so that they can be pasted into a shell.

use quorate_types::KeyRange;

use crate::{GlobalArgs, output::shell_word, revisions::Revisions};

/// A longer list is passed on standard input, because Linux limits one argument to 128 KiB.
const ARGUMENT_BYTES_MAX: usize = 100_000;

/// Returns the command that undoes the changes of `revisions` to `keys`.
pub(super) fn undo_command(global: &GlobalArgs, revisions: &Revisions, keys: &KeyRange) -> String {
    let list = revisions.list();
    let mut words = if list.len() <= ARGUMENT_BYTES_MAX {
        vec![format!("quorate undo {list}")]
    } else {
        vec![format!("echo {list} | quorate undo -")]
    };

    let mut options = Vec::new();
    if *keys == KeyRange::prefix(keys.start.clone()) {
        options.push("--prefix".to_owned());
    } else if keys.single().is_none() {
        options.push(format!("--range-end={}", shell_word(keys.end.as_deref().unwrap_or_default())));
    }
    // Without them, the command would change another cluster.
    if global.endpoints_explicit {
        options.push(format!("--endpoints {}", shell_word(global.endpoints.join(",").as_bytes())));
    }

    let key = shell_word(&keys.start);
    if keys.start.contains(&0) {
        // No argument can contain this key, so the user has not named it either.
        words.extend(options);
    } else if keys.start.starts_with(b"-") {
        words.extend(options);
        words.push(format!("-- {key}"));
    } else {
        words.push(key);
        words.extend(options);
    }
    words.join(" ")
}
