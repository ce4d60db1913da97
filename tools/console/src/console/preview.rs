//! The beginning of a value, for lists.

use bytes::Bytes;
use serde::Serialize;

use crate::escaped::Escaped;

/// The length of a preview, in bytes: about two lines of a table.
const PREVIEW_BYTES: usize = 160;

#[derive(Serialize)]
pub(super) struct Preview {
    start: Escaped,
    /// The size of the whole value, in bytes.
    size: usize,
    is_cut: bool,
}

impl Preview {
    pub fn of(value: &[u8]) -> Preview {
        // A cut inside a character would make valid text look invalid.
        let is_boundary = |end: &usize| value.get(*end).is_none_or(|byte| byte & 0xc0 != 0x80);
        let end = (PREVIEW_BYTES - 3..=PREVIEW_BYTES).rfind(is_boundary).unwrap_or(PREVIEW_BYTES);
        // Copied, because a slice would keep the whole value in memory.
        let start = Escaped(Bytes::copy_from_slice(&value[..end.min(value.len())]));
        Preview { start, size: value.len(), is_cut: end < value.len() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_ends_between_characters() {
        let preview = Preview::of("日".repeat(100).as_bytes());
        assert_eq!((preview.start.to_string(), preview.size, preview.is_cut), ("日".repeat(53), 300, true));
        assert!(!Preview::of(&[b'a'; PREVIEW_BYTES]).is_cut);
        assert_eq!(Preview::of(&[0x80; 200]).start.0.len(), PREVIEW_BYTES);
    }
}
