//! The keys of the configuration file, and their defaults.

use std::collections::BTreeMap;

use quorate::Config;
use serde_json::{Value, json};

use super::{quantity::Quantity, table::Row};

/// Returns the default of each key, or `None` if it is unset. Nested keys are joined with a dot.
pub fn defaults() -> BTreeMap<String, Option<Quantity>> {
    // Unlike TOML, JSON also has the keys whose value is `None`.
    let mut config = serde_json::to_value(Config::default()).expect("plain data");

    // The first two depend on the machine. Setting the third has an effect whatever its value is.
    for key in ["index_bytes_max", "value_cache_bytes", "history_kept"] {
        config[key] = Value::Null;
    }
    flatten(String::new(), &config).into_iter().collect()
}

fn flatten(key: String, value: &Value) -> Vec<(String, Option<Quantity>)> {
    let unset = [Value::Null, json!(""), json!(0), json!([]), json!({})];
    let nested = |name: &String| if key.is_empty() { name.clone() } else { format!("{key}.{name}") };
    match value {
        _ if unset.contains(value) => vec![(key, None)],
        Value::Object(table) => table.iter().flat_map(|(name, value)| flatten(nested(name), value)).collect(),
        Value::String(text) => vec![(key, Some(Quantity::parse(text)))],
        _ => vec![(key, Some(Quantity::parse(&value.to_string())))],
    }
}

/// Checks the column "default". Where there is none, the cell must say in words what happens instead.
pub fn check_default(row: &Row, default: Option<&Quantity>) -> Option<String> {
    let cell = row.cell("default");
    match default {
        Some(default) => row.require("default", Quantity::parse(cell) == *default, default),
        None => {
            let is_words = cell.starts_with(|first: char| first.is_alphabetic() || first == '[');
            row.require("default", is_words, "in words that it is unset, such as \"not set\"")
        }
    }
}
