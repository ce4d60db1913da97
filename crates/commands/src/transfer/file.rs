//! Reads the file of `load` into memory, decompressed and as UTF-8.

use std::{
    fs::File,
    io::{self, Cursor, ErrorKind, Read},
    path::Path,
};

use encoding_rs::UTF_8;
use flate2::read::MultiGzDecoder;
use quorate_types::input::text;

use super::mistakes;
use crate::{output, text_file};

/// How many bytes tell the kinds of files apart.
const START_BYTES: u64 = 16 << 10;

const GZIP: &[u8] = b"\x1f\x8b";

/// Returns the text of a file, or of standard input for `-`.
pub(super) fn read(path: &Path, bytes_max: u64) -> Result<Vec<u8>, String> {
    if path == Path::new("-") {
        return decode(io::stdin().lock(), bytes_max);
    }
    let unreadable = |error| text::unreadable(path, &error);
    let file = File::open(path).map_err(unreadable)?;
    match file.metadata().map_err(unreadable)? {
        found if found.is_dir() => Err(unreadable(ErrorKind::IsADirectory.into())),
        found if found.len() > bytes_max => Err(too_large(bytes_max)),
        _ => decode(file, bytes_max),
    }
}

/// Stops after the first bytes of a file that is no JSON, and after `bytes_max` of any other.
pub(super) fn decode<'a>(input: impl Read + 'a, bytes_max: u64) -> Result<Vec<u8>, String> {
    let (start, input) = peek(input).map_err(|error| error.to_string())?;
    let is_gzip = start.starts_with(GZIP);
    let failed = |error: io::Error| match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::UnexpectedEof if is_gzip => {
            "the gzip archive is damaged or incomplete".to_owned()
        }
        ErrorKind::OutOfMemory => "it does not fit into this machine's memory: split it".to_owned(),
        _ => error.to_string(),
    };
    let input: Box<dyn Read + 'a> =
        if is_gzip { Box::new(MultiGzDecoder::new(input)) } else { Box::new(input) };

    let (start, input) = peek(input).map_err(failed)?;
    mistakes::in_bytes(&start).map_or(Ok(()), Err)?;
    mistakes::in_text(UTF_8.decode(&start).0.as_bytes()).map_or(Ok(()), Err)?;

    let mut content = Vec::new();
    if input.take(bytes_max.saturating_add(1)).read_to_end(&mut content).map_err(failed)? as u64 > bytes_max {
        return Err(too_large(bytes_max));
    }
    text_file::decode(&content).map(String::into_bytes)
}

/// Returns the first bytes, and a reader that begins with them.
fn peek<R: Read>(mut reader: R) -> io::Result<(Vec<u8>, impl Read + use<R>)> {
    let mut start = Vec::new();
    reader.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    Ok((start.clone(), Cursor::new(start).chain(reader)))
}

fn too_large(bytes_max: u64) -> String {
    let limit = output::size(bytes_max);
    format!(
        "it is larger than the limit of {limit}: split it, or raise --bytes-max if there is enough memory"
    )
}
