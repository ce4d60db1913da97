//! Text as editors and shells save it: UTF-8, or UTF-16 with a byte order mark, and with
//! LF, CRLF or CR at the ends of lines. It is returned as UTF-8 with LF.
//!
//! The values of keys are bytes, and never pass through here.

use std::{
    fs::File,
    io::{self, BufRead, ErrorKind, Read},
    path::Path,
};

/// The largest file that [`read_bytes`] reads. A larger one was named by mistake.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// How much a [`Reader`] converts at a time.
const CHUNK_BYTES: u64 = 64 << 10;

/// The first bytes of archives, each with a description and a remedy.
const ARCHIVES: [(&[u8], &str); 5] = [
    (b"\x1f\x8b", "a gzip archive: decompress it first"),
    (b"\x28\xb5\x2f\xfd", "a zstd archive: decompress it first"),
    (b"\xfd7zXZ", "an xz archive: decompress it first"),
    (b"BZh9", "a bzip2 archive: decompress it first"),
    (b"PK\x03\x04", "a zip archive: unpack it first"),
];

/// Reads a text file.
///
/// # Errors
/// Fails with the cause and the remedy. The caller adds the name of the file.
pub fn read(path: &Path) -> Result<String, String> {
    decode(&read_bytes(path)?)
}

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

/// Decodes a whole text.
///
/// # Errors
/// Fails with the cause and the remedy if `bytes` is not text in one of the encodings.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = decode_keeping_line_ends(bytes)?;
    // Other encodings can pass for UTF-8, and a password would then be misread silently.
    if text.contains('\0') {
        return Err("it contains zero bytes, so it is not UTF-8 text: save it as UTF-8".to_owned());
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Decodes a whole text, for a format in which a CR can be data.
///
/// # Errors
/// Fails with the cause and the remedy if `bytes` is not text in one of the encodings.
pub fn decode_keeping_line_ends(bytes: &[u8]) -> Result<String, String> {
    if let Some(archive) = archive(bytes) {
        return Err(format!("expected text, found {archive}"));
    }
    let (encoding, mark) = Encoding::of(bytes);
    let mut text = Vec::new();
    if mark + encoding.convert(&bytes[mark..], &mut text).map_err(|error| error.to_string())? < bytes.len() {
        return Err(broken().to_string());
    }
    String::from_utf8(text).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.iter().filter(|byte| **byte == b'\n').count() + 1;
        format!("line {line} is not UTF-8 text: check that this is the right file, and save it as UTF-8")
    })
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

/// Decodes a text of any size while it is read. UTF-8 is passed on without being validated.
#[derive(Debug)]
pub struct Reader<R> {
    input: R,
    /// Known after the first read.
    encoding: Option<Encoding>,
    /// Read, but not converted yet.
    raw: Vec<u8>,
    converted: Vec<u8>,
    consumed: usize,
    follows_cr: bool,
}

impl<R: Read> Reader<R> {
    /// Decodes `input`.
    pub fn new(input: R) -> Reader<R> {
        let (raw, converted) = (Vec::new(), Vec::new());
        Reader { input, encoding: None, raw, converted, consumed: 0, follows_cr: false }
    }

    /// Converts the next chunk. Returns false at the end of the input.
    fn refill(&mut self) -> io::Result<bool> {
        if self.input.by_ref().take(CHUNK_BYTES).read_to_end(&mut self.raw)? == 0 {
            return if self.raw.is_empty() { Ok(false) } else { Err(broken()) };
        }
        let (encoding, mark) = self.encoding.map_or_else(|| Encoding::of(&self.raw), |known| (known, 0));
        (self.encoding, self.consumed) = (Some(encoding), 0);
        self.converted.clear();
        let used = encoding.convert(&self.raw[mark..], &mut self.converted)?;
        self.raw.drain(..mark + used);
        if self.follows_cr || self.converted.contains(&b'\r') {
            self.unify_line_ends();
        }
        Ok(true)
    }

    fn unify_line_ends(&mut self) {
        self.converted.retain_mut(|byte| {
            let ends_crlf = self.follows_cr && *byte == b'\n';
            self.follows_cr = *byte == b'\r';
            if self.follows_cr {
                *byte = b'\n';
            }
            !ends_crlf
        });
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(into)?;
        self.consume(count);
        Ok(count)
    }
}

impl<R: Read> BufRead for Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.converted.len() && self.refill()? {}
        Ok(&self.converted[self.consumed..])
    }

    fn consume(&mut self, count: usize) {
        self.consumed += count;
    }
}

#[derive(Clone, Copy, Debug)]
enum Encoding {
    Utf8,
    Utf16(fn([u8; 2]) -> u16),
}

impl Encoding {
    /// Returns the encoding of a text, and the length of its byte order mark.
    fn of(start: &[u8]) -> (Encoding, usize) {
        match start {
            [0xef, 0xbb, 0xbf, ..] => (Encoding::Utf8, 3),
            [0xff, 0xfe, ..] => (Encoding::Utf16(u16::from_le_bytes), 2),
            [0xfe, 0xff, ..] => (Encoding::Utf16(u16::from_be_bytes), 2),
            _ => (Encoding::Utf8, 0),
        }
    }

    /// Appends the whole characters in `raw` to `text`, and returns how many bytes they took.
    fn convert(self, raw: &[u8], text: &mut Vec<u8>) -> io::Result<usize> {
        let Encoding::Utf16(unit) = self else {
            text.extend_from_slice(raw);
            return Ok(raw.len());
        };

        let mut units: Vec<u16> = raw.as_chunks().0.iter().copied().map(unit).collect();
        // The first half of a surrogate pair waits for the second.
        units.pop_if(|last| (0xd800..0xdc00).contains(last));
        text.extend_from_slice(String::from_utf16(&units).map_err(|_| broken())?.as_bytes());
        Ok(units.len() * 2)
    }
}

fn broken() -> io::Error {
    let why = "it begins as UTF-16 text, but does not continue so: save it as UTF-8";
    io::Error::new(ErrorKind::InvalidData, why)
}
