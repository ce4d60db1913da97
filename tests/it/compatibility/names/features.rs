//! Reads the Cargo features of the published crates in a source tree.

use std::{fs, path::Path};

use toml::{Table, Value};

use super::Names;

pub fn names(source: &Path) -> Names {
    // Releases before 0.1.4 have no folder `tools`.
    let folders = ["crates", "tools"].into_iter().flat_map(|folder| fs::read_dir(source.join(folder)));
    let crates = folders.flatten().map(|entry| entry.unwrap().path());
    let manifests = crates.chain([source.into()]).flat_map(|dir| fs::read_to_string(dir.join("Cargo.toml")));
    let is_published = |manifest: &Table| manifest["package"].get("publish") != Some(&Value::Boolean(false));
    manifests.map(|text| text.parse().unwrap()).filter(is_published).flat_map(names_in).collect()
}

/// Returns each feature, and the features of the same crate that it enables.
fn names_in(manifest: Table) -> Names {
    let (mut names, package) = (Names::new(), manifest["package"]["name"].as_str().unwrap());
    for (feature, enabled) in manifest.get("features").and_then(Value::as_table).into_iter().flatten() {
        names.insert(format!("feature {package}: {feature}"));
        let enabled = enabled.as_array().unwrap().iter().filter_map(Value::as_str);
        let own = enabled.filter(|other| !other.contains([':', '/']));
        names.extend(own.map(|other| format!("feature {package}: {feature} enables {other}")));
    }
    names
}
