//! Reads a sequence of parts as one stream of bytes.

use std::io::{self, Read};

use bytes::{Buf, Bytes};

/// A function that returns the next part, or `None` at the end.
type Next = Box<dyn FnMut() -> io::Result<Option<Bytes>> + Send>;

/// A reader over the concatenated parts.
pub struct PartReader {
    next: Next,
    part: Bytes,
}

impl PartReader {
    pub fn new(next: impl FnMut() -> io::Result<Option<Bytes>> + Send + 'static) -> PartReader {
        PartReader { next: Box::new(next), part: Bytes::new() }
    }
}

impl Read for PartReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() {
            match (self.next)()? {
                Some(part) => self.part = part,
                None => return Ok(0),
            }
        }
        let length = buffer.len().min(self.part.len());
        self.part.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_any_size_become_one_stream() {
        let mut parts = ["", "ab", "", "c", "defg"].into_iter();
        let mut reader = PartReader::new(move || Ok(parts.next().map(Bytes::from)));
        let mut text = String::new();
        assert_eq!(reader.read(&mut [0; 1]).unwrap(), 1);
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(text, "bcdefg");
    }

    #[test]
    fn an_error_is_not_treated_as_eof() {
        let mut reader = PartReader::new(|| Err(io::Error::other("broken")));
        assert!(reader.read(&mut [0; 1]).is_err());
    }
}
