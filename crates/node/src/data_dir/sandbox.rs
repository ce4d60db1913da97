//! Recognizes the paths that systemd's sandbox keeps from a member. In the operator's shell, they look usable.

use std::{env, fmt::Display, fs, os::unix::fs::MetadataExt, path::Path};

use quorate_common::tls::TlsFiles;
use rustix::fs::{StatVfsMountFlags, statvfs};

/// The directories that `ProtectHome=yes` replaces with an empty one of mode 000.
const HOMES: [&str; 3] = ["/home", "/root", "/run/user"];

/// Says what to do if the sandbox can be why this process cannot write to `dir`. Blocks on disk I/O.
pub fn advice(dir: &Path) -> Option<String> {
    if !is_service() || !dir.is_absolute() {
        return None;
    }
    if let Some(advice) = advice_for_reading(dir) {
        return Some(advice);
    }

    let mount = dir.ancestors().find_map(|existing| statvfs(existing).ok())?;
    mount.f_flag.contains(StatVfsMountFlags::RDONLY).then(|| {
        format!(
            "unless the disk itself is read-only, systemd's sandbox forbids writing there: create the directory, and add \
             `ReadWritePaths=-{}` with `systemctl edit`",
            dir.display()
        )
    })
}

/// Adds advice to the reason why TLS files cannot be used, if the sandbox hides one of them.
pub fn explain_tls(why: impl Display, files: Option<TlsFiles>) -> String {
    let mut paths = files.into_iter().flat_map(|files| [files.ca, files.cert, files.key]);
    match paths.find_map(|path| advice_for_reading(&path)) {
        Some(advice) => format!("{why}: {advice}"),
        None => why.to_string(),
    }
}

/// Says what to do if the sandbox hides `path` from this process.
fn advice_for_reading(path: &Path) -> Option<String> {
    let home = HOMES.iter().find(|home| path.starts_with(home))?;
    let is_hidden = is_service() && fs::metadata(home).is_ok_and(|found| found.mode() & 0o777 == 0);
    is_hidden.then(|| {
        format!(
            "systemd's sandbox hides {home}, even from `ReadWritePaths`: choose another place, or set `ProtectHome=no` \
             with `systemctl edit`"
        )
    })
}

fn is_service() -> bool {
    ["INVOCATION_ID", "NOTIFY_SOCKET"].iter().any(|name| env::var_os(name).is_some())
}
