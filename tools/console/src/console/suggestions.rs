//! The words of the commands that the page suggests, quoted for a shell.

use quorate_commands::output::shell_word;
use quorate_types::KeyRange;

/// Returns a key or a name as the first argument of a command, or `None` if no argument can contain it.
pub(super) fn argument(name: &[u8]) -> Option<String> {
    let separator = if name.starts_with(b"-") { "-- " } else { "" };
    (!name.contains(&0)).then(|| format!("{separator}{}", shell_word(name)))
}

/// Returns the argument for a key within `keys` that is unlikely to be in use, if there is one.
pub(super) fn example_key(keys: &KeyRange) -> Option<String> {
    let key = [&keys.start[..], b"greeting"].concat();
    argument(&key).filter(|_| keys.contains(&key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_example_is_offered_only_if_it_can_be_typed_and_lies_within_the_range() {
        assert_eq!(example_key(&KeyRange::all()).as_deref(), Some("greeting"));
        assert_eq!(example_key(&KeyRange::prefix("-a b/")).as_deref(), Some("-- '-a b/greeting'"));
        assert_eq!(example_key(&KeyRange::prefix("\0")), None);
        assert_eq!(example_key(&KeyRange::key("port")), None);
    }
}
