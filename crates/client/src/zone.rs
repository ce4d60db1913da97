//! The host's time zone.

use std::{env, fs};

use jiff::tz::TimeZone;

/// The file, usually a link, that names the zone unless `TZ` is set.
const LOCAL_TIME: &str = "/etc/localtime";

/// Returns the host's time zone. That is UTC if the host names none, and UTC needs no zone files.
///
/// # Errors
/// Fails with the cause and the remedy if the named zone cannot be loaded. With a fallback, two hosts would disagree
/// about when a day begins.
pub fn local_zone() -> Result<TimeZone, String> {
    if let Ok(zone) = TimeZone::try_system() {
        return Ok(zone);
    }

    let (setting, name) = match (env::var_os("TZ"), fs::read_link(LOCAL_TIME)) {
        (Some(name), _) => ("TZ", name),
        (None, Ok(file)) => (LOCAL_TIME, file.into_os_string()),
        (None, Err(_)) => return Ok(TimeZone::UTC),
    };
    if is_utc(&name.to_string_lossy()) {
        return Ok(TimeZone::UTC);
    }
    Err(format!(
        "cannot load the time zone {name:?} that {setting} names: correct the name, or install the package tzdata"
    ))
}

fn is_utc(name: &str) -> bool {
    matches!(name.rsplit(['/', ':']).next(), Some("UTC" | "GMT" | "Universal" | "Zulu"))
}

#[test]
fn utc_is_known_by_its_name() {
    assert!(["UTC", ":UTC", "Etc/UTC", "/usr/share/zoneinfo/Etc/GMT"].into_iter().all(is_utc));
    assert!(!["America/New_Yrok", "Etc/GMT+5", "PDT"].into_iter().any(is_utc));
}
