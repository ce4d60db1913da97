//! Recognizes what tools and file servers leave in a directory that its owner considers empty.
//!
//! Being hidden is not enough: a home directory or a checkout may hold only hidden entries, such as `.ssh` or `.git`.

use std::fs::DirEntry;

const NAMES: &[&str] = &[
    // Version control, and markers for backup and synchronization tools.
    ".gitkeep",
    ".gitignore",
    ".gitattributes",
    ".hgkeep",
    ".hgignore",
    ".keep",
    ".placeholder",
    ".nobackup",
    "CACHEDIR.TAG",
    ".stfolder",
    // Desktops.
    ".DS_Store",
    ".localized",
    ".fseventsd",
    ".Spotlight-V100",
    ".TemporaryItems",
    ".directory",
    "Thumbs.db",
    "desktop.ini",
    "$RECYCLE.BIN",
    "System Volume Information",
    // File systems and file servers.
    "lost+found",
    "aquota.user",
    "aquota.group",
    ".snap",
    ".snapshot",
    ".snapshots",
    ".ckpt",
    ".zfs",
    "@eaDir",
    "#recycle",
    "#snapshot",
];

/// The beginnings of the names of macOS's attribute files, of trash folders, and of deleted files that are still open.
const PREFIXES: [&str; 4] = ["._", ".Trash", ".nfs", ".fuse_hidden"];

/// Whether an entry says nothing about whose directory this is. That is true of any empty hidden file.
pub fn is_placeholder(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let name = name.to_string_lossy();
    let is_empty_file = || entry.metadata().is_ok_and(|found| found.is_file() && found.len() == 0);
    NAMES.contains(&&*name)
        || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || (name.starts_with('.') && is_empty_file())
}
