//! The host's time zone.

use std::{env, ffi::OsStr, fs, path::Path};

use jiff::tz::TimeZone;

/// The file, usually a link, that names the zone unless `TZ` is set.
const LOCAL_TIME: &str = "/etc/localtime";

/// Returns the host's time zone. That is UTC if the host names none, and UTC needs no zone files.
///
/// # Errors
/// Fails with the cause and the remedy if the named zone cannot be loaded. With a fallback, two hosts would disagree
/// about when a day begins.
pub fn local_zone() -> Result<TimeZone, String> {
    // jiff trusts the name in a link, but a container's mount replaces the contents of the link's target.
    if let Some(zone) = zone_file(env::var_os("TZ").as_deref()).and_then(read_zone) {
        return Ok(zone);
    }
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

/// Returns the file that holds the zone, unless the variable `TZ` is a name or a rule.
fn zone_file(variable: Option<&OsStr>) -> Option<&Path> {
    let text = variable.map_or(Some(LOCAL_TIME), OsStr::to_str)?;
    Some(Path::new(text.strip_prefix(':').unwrap_or(text))).filter(|path| path.is_absolute())
}

fn read_zone(file: &Path) -> Option<TimeZone> {
    TimeZone::tzif("Local", &fs::read(file).ok()?).ok()
}

fn is_utc(name: &str) -> bool {
    matches!(name.rsplit(['/', ':']).next(), Some("UTC" | "GMT" | "Universal" | "Zulu"))
}

#[test]
fn utc_is_known_by_its_name() {
    assert!(["UTC", ":UTC", "Etc/UTC", "/usr/share/zoneinfo/Etc/GMT"].into_iter().all(is_utc));
    assert!(!["America/New_Yrok", "Etc/GMT+5", "PDT"].into_iter().any(is_utc));
}

#[test]
fn the_zone_is_read_from_a_file_unless_tz_names_it() {
    let file = |variable: Option<&'static str>| zone_file(variable.map(OsStr::new));
    for variable in [None, Some("/etc/localtime"), Some(":/etc/localtime")] {
        assert_eq!(file(variable), Some(Path::new(LOCAL_TIME)), "{variable:?}");
    }
    for variable in ["", "UTC", ":Europe/Berlin", "JST-9"] {
        assert_eq!(file(Some(variable)), None, "{variable}");
    }
}
