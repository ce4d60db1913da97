//! Finds out whether the host's time zone can be loaded. chrono uses another zone without a word if it cannot, and two
//! hosts then disagree about when a day begins.

use std::{env, fs, path::Path};

/// The folders in which chrono looks for a zone.
const FOLDERS: [&str; 4] =
    ["/usr/share/zoneinfo", "/share/zoneinfo", "/etc/zoneinfo", "/usr/share/lib/zoneinfo"];

/// The file, usually a link, that names the zone unless `TZ` is set.
const LOCAL_TIME: &str = "/etc/localtime";

/// Returns a warning if the host names a time zone that cannot be loaded.
pub(super) fn warning() -> Option<String> {
    let (setting, zone) = match env::var("TZ") {
        Ok(zone) if zone != "localtime" => ("TZ", zone),
        _ => {
            let file = fs::canonicalize(LOCAL_TIME).or_else(|_| fs::read_link(LOCAL_TIME)).ok()?;
            (LOCAL_TIME, file.display().to_string())
        }
    };
    if is_known(&zone) {
        return None;
    }

    Some(format!(
        "cannot load the time zone {zone:?} that {setting} names, so the job's periods may begin at other times than \
         on other hosts: correct the name, or install the package tzdata"
    ))
}

fn is_known(zone: &str) -> bool {
    let name = zone.strip_prefix(':').unwrap_or(zone);
    let has_file =
        |folder: &&str| fs::read(Path::new(folder).join(name)).is_ok_and(|it| it.starts_with(b"TZif"));

    // A host without zone files uses UTC anyway.
    let is_utc = matches!(name.rsplit('/').next(), Some("UTC" | "GMT" | "Universal" | "Zulu"));
    zone.is_empty() || is_utc || FOLDERS.iter().any(has_file) || is_posix_rule(zone)
}

/// Whether a text spells its offset out, as in `JST-9` or `CET-1CEST,M3.5.0,M10.5.0/3`. A zone with summer time must
/// also say when that begins and ends.
fn is_posix_rule(text: &str) -> bool {
    let after_name = match text.strip_prefix('<') {
        Some(quoted) => quoted.split_once('>').map_or("", |(_, rest)| rest),
        None => text.trim_start_matches(|c: char| c.is_ascii_alphabetic()),
    };
    let offset = after_name.trim_start_matches(['+', '-']);
    let summer_time = offset.trim_start_matches(|c: char| c.is_ascii_digit() || c == ':');

    let has_name = text.len() - after_name.len() >= 3;
    let has_offset = offset.starts_with(|c: char| c.is_ascii_digit());
    let is_complete = summer_time.is_empty() || summer_time.contains(',');
    has_name && has_offset && is_complete
}

#[test]
fn a_zone_without_a_file_needs_a_complete_rule() {
    for zone in ["", "UTC", "Etc/UTC", "JST-9", "<+0530>-5:30", "CET-1CEST,M3.5.0,M10.5.0/3"] {
        assert!(is_known(zone), "{zone}");
    }
    for zone in ["America/New_Yrok", ":Mars/Olympus", "America", "PDT", "+02:00", "AAA5BBB", "/etc/hostname"]
    {
        assert!(!is_known(zone), "{zone}");
    }
}
