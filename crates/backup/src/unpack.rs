//! Decompresses a backup, and recognizes the files that are mistaken for one.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::read::MultiGzDecoder;
use quorate_types::input::text;

/// How many bytes tell the kinds of files apart.
const START_BYTES: u64 = 512;

const BACKUP: &[u8] = b"QUORBKUP";
const GZIP: &[u8] = b"\x1f\x8b";

/// The marks of other files: the offset, the bytes there, and what to tell the operator.
const OTHERS: [(usize, &[u8], &str); 3] = [
    (
        16,
        b"\xed\xda\x0c\xed",
        "this is a snapshot of etcd, which Quorate cannot read: start an etcd from it, and copy the keys with \
         `quorate import`",
    ),
    (257, b"ustar", "this is a tar archive: unpack it first"),
    (
        0,
        b"\xff\xfeQ\0U\0",
        "this backup was converted to UTF-16, as PowerShell's > does: save it again, to a file",
    ),
];

/// Returns the backup in `file`, which may be compressed with gzip.
///
/// # Errors
/// Fails with the cause and the remedy if the file is something else.
pub fn unpack<'a>(file: impl Read + 'a) -> io::Result<impl BufRead + 'a> {
    let (start, file) = peek(file)?;
    let content: Box<dyn Read + 'a> = match start.starts_with(GZIP) {
        true => Box::new(Gzip(MultiGzDecoder::new(file))),
        false => Box::new(file),
    };
    let (start, content) = peek(content)?;
    mistake(&start).map_or(Ok(BufReader::new(content)), |why| Err(io::Error::other(why)))
}

/// Returns the first bytes, and a reader that begins with them.
fn peek<R: Read>(mut reader: R) -> io::Result<(Vec<u8>, impl Read + use<R>)> {
    let mut start = Vec::new();
    reader.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    Ok((start.clone(), Cursor::new(start).chain(reader)))
}

fn mistake(start: &[u8]) -> Option<String> {
    if start.starts_with(BACKUP) {
        return None;
    }
    let is_marked = |at: usize, mark| start.get(at..).is_some_and(|rest| rest.starts_with(mark));
    Some(match (OTHERS.iter().find(|(at, mark, _)| is_marked(*at, *mark)), text::archive(start)) {
        (Some((.., why)), _) => (*why).to_owned(),
        (_, Some(archive)) => format!("this is {archive}"),
        _ if start.is_empty() => "it is empty: check the command that wrote it".to_owned(),
        _ => "this is not a backup, or its first bytes are damaged: name a file from `quorate backup save`"
            .into(),
    })
}

/// Words the decoder's errors for an operator.
struct Gzip<R>(MultiGzDecoder<R>);

impl<R: Read> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput | io::ErrorKind::UnexpectedEof => {
                io::Error::other("the gzip archive is damaged or incomplete: use another copy")
            }
            _ => error,
        })
    }
}
