//! Reads the configuration file, which takes the same forms of times, sizes and lists as the options.

use std::{fmt, ops::Range, path::Path};

use quorate_commands::{byte_size, text_file};
use quorate_config::{Config, machine};
use quorate_types::input::{self, text};
use toml::{
    Table, Value,
    de::{DeTable, DeValue},
};

use super::{duration, one_line};
use crate::cli::mistakes::{etcd, nearest};

/// What is wrong with the settings, and where.
struct Mistake {
    line: Option<usize>,
    key: Option<String>,
    why: String,
}

impl fmt::Display for Mistake {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        if let Some(line) = self.line {
            write!(formatter, "line {line}: ")?;
        }
        if let Some(key) = &self.key {
            write!(formatter, "{key}: ")?;
        }
        formatter.write_str(&self.why)
    }
}

/// Reads and checks the file.
///
/// # Errors
/// Returns one line, with the line number if there is one.
pub(super) fn read(path: &Path) -> Result<Table, String> {
    parse(text_file::read(path)?).map_err(|mistake| mistake.to_string())
}

/// Checks and rewrites an object with the one setting `name`, as if it stood in a file. The error does not repeat the name.
pub(super) fn respell_json(name: &str, settings: &serde_json::Value) -> Result<serde_json::Value, String> {
    let text = toml::to_string(settings).map_err(|_| "this value cannot stand in a configuration file")?;
    parse(text).map_err(|Mistake { key, why, .. }| {
        Mistake { line: None, key: key.filter(|key| key != name), why }.to_string()
    })
}

fn parse<T: serde::de::DeserializeOwned>(text: String) -> Result<T, Mistake> {
    let text = respell(text)?;
    // The text is first parsed as a `Config`, so that errors in its fields have line numbers.
    toml::from_str::<Config>(&text).map_err(|error| explain(&text, &error))?;
    toml::from_str(&text).map_err(|error| explain(&text, &error))
}

/// Returns the default of each setting, the limits included. It shows the setting's type.
fn defaults() -> Table {
    let mut config = Config::default();
    machine::dedicate(&mut config, machine::memory(), |_| false);
    config.limits.connections_max = Some(1);
    let mut defaults = Table::try_from(config).unwrap_or_default();
    defaults.extend(defaults.get("limits").and_then(Value::as_table).cloned().unwrap_or_default());
    defaults
}

fn is_time(default: &Value) -> bool {
    default.as_str().is_some_and(|text| input::duration::parse(text).is_ok())
}

/// Rewrites the values that `Config` would refuse only for their form.
fn respell(mut text: String) -> Result<String, Mistake> {
    let (defaults, mut edits) = (defaults(), Vec::<(Range<usize>, String)>::new());
    let table = DeTable::parse(&text).map_err(|error| explain(&text, &error))?.into_inner();
    let limits = table.iter().filter(|(key, _)| key.get_ref() == "limits");
    let limits =
        limits.filter_map(|(_, limits)| limits.get_ref().as_table()).flat_map(|limits| limits.iter());
    for (key, value) in table.iter().chain(limits) {
        let key: &str = key.get_ref();
        let Some(default) = defaults.get(key) else { continue };
        let respelled = respell_value(key, value.get_ref(), &text[value.span()], default);
        let line = Some(line_number(&text, value.span().start));
        let fail = |why| Mistake { line, key: Some(key.to_owned()), why };
        edits.extend(respelled.map_err(fail)?.map(|new| (value.span(), new)));
    }
    drop(table);
    edits.sort_by_key(|(span, _)| span.start);
    edits.into_iter().rev().for_each(|(span, new)| text.replace_range(span, &new));
    Ok(text)
}

/// Returns the TOML text that replaces a value, if it needs one. `typed` is its text in the file.
fn respell_value(key: &str, value: &DeValue, typed: &str, default: &Value) -> Result<Option<String>, String> {
    Ok(match (value, default) {
        (DeValue::String(time), _) if is_time(default) => Some(Value::from(duration(time)?).to_string()),
        (DeValue::Integer(_) | DeValue::Float(_), _) if is_time(default) => {
            Some(format!("{:?}", duration(typed)?))
        }
        (DeValue::String(size), _) if key.contains("bytes") => {
            Some(byte_size::parse::<u64>(size)?.to_string())
        }
        (DeValue::String(number), Value::Integer(_)) => {
            number.trim().parse::<u64>().ok().map(|it| it.to_string())
        }
        // A bare port, for which the parser of addresses has the better message.
        (DeValue::Integer(_), _) if key.starts_with("listen_") => Some(format!("{typed:?}")),
        (DeValue::String(_), Value::Array(_)) => Some(format!("[{typed}]")),
        _ => None,
    })
}

fn line_number(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

/// Words an error of the TOML parser for an operator.
fn explain(text: &str, error: &toml::de::Error) -> Mistake {
    let mut why = one_line(error.message());
    for (rust, plain) in RUST_TYPES {
        why = why.replace(rust, plain);
    }
    let Some(number) = error.span().map(|span| line_number(text, span.start)) else {
        return Mistake { line: None, key: None, why };
    };

    let line = text.lines().nth(number - 1).unwrap_or_default().trim();
    let why = match (unknown_key(&why), syntax_hint(line)) {
        (Some(why), _) => why,
        (_, Some(hint)) => format!("{why}; {hint}"),
        _ => why,
    };
    Mistake { line: Some(number), key: None, why }
}

/// serde's words for what it expected, and plain ones.
const RUST_TYPES: [(&str, &str); 8] = [
    ("expected u64", "expected a whole number that is not negative"),
    ("expected u32", "expected a whole number that is not negative"),
    ("expected usize", "expected a whole number that is not negative"),
    ("expected f64", "expected a number, without quotes"),
    ("expected a boolean", "expected true or false, without quotes"),
    ("expected struct MemberAddr", "expected { peer = \"host:port\", client = \"host:port\" }"),
    ("expected a map", "expected a table whose keys are the ids of members"),
    ("invalid digit found in string", "the id of a member must be a number"),
];

/// Rewrites "unknown field `a`, expected one of `b`, `c`, …", which lists dozens of keys.
fn unknown_key(why: &str) -> Option<String> {
    let mut quoted = why.strip_prefix("unknown field ")?.split('`').skip(1).step_by(2);
    let (key, allowed) = (quoted.next()?, quoted.collect::<Vec<_>>());
    let (defaults, bare) = (defaults(), key.strip_prefix("QUORATE_").unwrap_or(key));
    let from_etcd = etcd::server_option(key).map(|option| option.replace('-', "_"));
    let advice = match nearest(from_etcd.as_deref().unwrap_or(bare), allowed.iter().copied()) {
        _ if defaults.contains_key(key) && allowed.contains(&"limits") => "put it below [limits]".to_owned(),
        _ if defaults.contains_key(key) => {
            "it is below a [table] to which it does not belong: move it up".to_owned()
        }
        Some(meant) => format!("did you mean `{meant}`?"),
        None => "docs/configuration.md lists the keys".to_owned(),
    };
    Some(format!("unknown field `{key}`: {advice}"))
}

fn syntax_hint(line: &str) -> Option<&'static str> {
    let is_bare = |value: &str| {
        let value = value.split('#').next().unwrap_or_default().trim();
        !value.is_empty() && !value.starts_with(['"', '\'', '[', '{']) && value.parse::<Value>().is_err()
    };
    text::lookalike(line).or(match line.split_once('=') {
        _ if line.starts_with([';', '/']) => Some("a comment begins with #"),
        Some((_, value)) if is_bare(value) => Some("put text, times and addresses in double quotes"),
        None if line.contains(':') || line.starts_with(['{', '-']) => {
            Some("the file must be TOML, with lines such as data_dir = \"data\", and not YAML or JSON")
        }
        _ => None,
    })
}
