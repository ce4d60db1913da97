//! String helpers for the history readers.

use std::collections::HashSet;

use crate::history::Text;

/// The strings read so far, kept so that equal strings can share memory.
#[derive(Default)]
pub(super) struct Interner {
    seen: HashSet<Text>,
}

impl Interner {
    pub(super) fn get(&mut self, text: &str) -> Text {
        if let Some(known) = self.seen.get(text) {
            return known.clone();
        }
        let new = Text::from(text);
        self.seen.insert(new.clone());
        new
    }
}

/// Lists alternatives for an error message, such as `one of a, b or c`.
pub(super) fn one_of(names: &[&str]) -> String {
    match names {
        [] => "nothing".to_owned(),
        [only] => (*only).to_owned(),
        [head @ .., last] => format!("one of {} or {last}", head.join(", ")),
    }
}
