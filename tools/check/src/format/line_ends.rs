//! Turns CRLF and CR into LF while a text is read.

use std::io::{self, Read};

pub(super) struct LineEnds<R> {
    input: R,
    follows_cr: bool,
}

impl<R> LineEnds<R> {
    pub fn new(input: R) -> LineEnds<R> {
        LineEnds { input, follows_cr: false }
    }

    /// Converts `text` in place, and returns its new length.
    fn unify(&mut self, text: &mut [u8]) -> usize {
        if !self.follows_cr && !text.contains(&b'\r') {
            return text.len();
        }

        let mut kept = 0;
        for at in 0..text.len() {
            let ends_crlf = self.follows_cr && text[at] == b'\n';
            self.follows_cr = text[at] == b'\r';
            text[kept] = if self.follows_cr { b'\n' } else { text[at] };
            kept += usize::from(!ends_crlf);
        }
        kept
    }
}

impl<R: Read> Read for LineEnds<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.input.read(into)?;
            let kept = self.unify(&mut into[..count]);

            // A read that holds only the second half of a CRLF is not the end of the input.
            if kept > 0 || count == 0 {
                return Ok(kept);
            }
        }
    }
}

#[test]
fn a_crlf_is_one_line_end_even_if_two_reads_share_it() {
    let input = (&b"a\r"[..]).chain(&b"\n"[..]).chain(&b"b\r\rc\r\n\n"[..]);
    assert_eq!(io::read_to_string(LineEnds::new(input)).unwrap(), "a\nb\n\nc\n\n");
}
