//! Reads the files that people name, and explains common mistakes in them.

use std::{
    fs::File,
    io::{self, ErrorKind, Read},
    path::Path,
};

/// The largest file that [`read_bytes`] reads. A larger one was named by mistake.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The first bytes of archives, each with a description and a remedy.
const ARCHIVES: [(&[u8], &str); 5] = [
    (b"\x1f\x8b", "a gzip archive: decompress it first"),
    (b"\x28\xb5\x2f\xfd", "a zstd archive: decompress it first"),
    (b"\xfd7zXZ", "an xz archive: decompress it first"),
    (b"BZh9", "a bzip2 archive: decompress it first"),
    (b"PK\x03\x04", "a zip archive: unpack it first"),
];

/// Reads a small file as it is.
///
/// # Errors
/// Fails with the cause and the remedy. The caller adds the name of the file.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read.map_err(|error| unreadable(path, &error))? as u64 {
        0..=FILE_BYTES_MAX => Ok(bytes),
        _ => Err(format!("it is larger than {} MiB: check the path", FILE_BYTES_MAX >> 20)),
    }
}

/// Says why a file cannot be read, and what to do about it.
pub fn unreadable(path: &Path, error: &io::Error) -> String {
    let name = path.to_string_lossy();
    match error.kind() {
        ErrorKind::NotFound if name.starts_with('~') => {
            "no such file: only a shell expands ~, so write the full path".to_owned()
        }
        ErrorKind::NotFound if super::unquote(&name) != name => {
            format!("no such file: remove the quotes or the white space around the name {name:?}")
        }
        ErrorKind::NotFound => match std::env::current_dir() {
            Ok(dir) if path.is_relative() => format!("no such file in {}", dir.display()),
            _ => "no such file".to_owned(),
        },
        ErrorKind::IsADirectory => "it is a directory: name a file in it".to_owned(),
        ErrorKind::PermissionDenied => {
            "permission denied: let this user read the file and enter its directories".to_owned()
        }
        _ => error.to_string(),
    }
}

/// If `start` is the beginning of an archive, returns its kind and the remedy.
pub fn archive(start: &[u8]) -> Option<&'static str> {
    ARCHIVES.iter().find(|(magic, _)| start.starts_with(magic)).map(|(_, archive)| *archive)
}

/// Describes a character in `line` that looks like ASCII but is not, as word processors and web pages insert
/// them. It may explain a syntax error.
pub fn lookalike(line: &str) -> Option<&'static str> {
    line.chars().find_map(|c| match c {
        '\u{2018}'..='\u{201f}' => Some("it has typographic quotes: use straight ones"),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => Some("it has a typographic dash: use -"),
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some("it has a no-break space: use a plain one"),
        '\u{200b}' | '\u{feff}' => Some("it has an invisible character: type the line again"),
        _ => None,
    })
}
