//! Splits the strings that were read into a written start and appended pieces.
//!
//! A split need not be unique: `ab` may be one piece or two. If it is, it shows where each append took effect,
//! and the search need not try other places.

use std::collections::HashMap;

use super::{Access, Kind};

pub struct Pieces<'a> {
    /// The values that were written, and the empty string.
    starts: Vec<&'a str>,
    appended: HashMap<&'a str, Piece<'a>>,
    /// The distinct lengths of the appended pieces.
    lengths: Vec<usize>,
}

#[derive(Default)]
struct Piece<'a> {
    appends: usize,
    is_read: bool,
    /// A string to which the piece was certainly appended.
    before: Option<&'a str>,
}

/// The splits of a prefix of a read.
#[derive(Clone, Copy, Default)]
struct Splits {
    /// Number of different ways in which a split can end.
    count: u8,
    /// Length of the last piece of one split; 0 if the whole prefix was written.
    last: usize,
}

impl<'a> Pieces<'a> {
    pub fn new(accesses: &[Access<'a>]) -> Self {
        let mut starts = vec![""];
        let mut appended: HashMap<_, Piece<'_>> = HashMap::with_capacity(accesses.len());
        for access in accesses {
            match access.kind {
                Kind::Read => {}
                Kind::Write => starts.push(access.text),
                Kind::Add => appended.entry(access.text).or_default().appends += 1,
            }
        }

        // A split looks up one substring for each length, which is cheaper than comparing every piece.
        let mut lengths: Vec<usize> = appended.keys().map(|text| text.len()).collect();
        lengths.sort_unstable();
        lengths.dedup();

        Pieces { starts, appended, lengths }
    }

    /// Learns from the result of a read. Returns whether the result can be split at all.
    pub fn observe(&mut self, read: &'a str) -> bool {
        let splits = self.split(read);

        // A piece's place is certain only while there is no other way to split the read from there to its end.
        let mut end = read.len();
        while let Splits { count: 1, last: last @ 1.. } = splits[end] {
            let (before, text) = read[..end].split_at(end - last);
            self.appended.entry(text).or_default().before = Some(before);
            end = before.len();
        }

        splits[read.len()].count > 0
    }

    /// Returns the splits of each prefix of `read`, by its length, and marks the pieces in them as read.
    fn split(&mut self, read: &'a str) -> Vec<Splits> {
        let mut splits = vec![Splits::default(); read.len() + 1];
        for start in self.starts.iter().filter(|start| read.starts_with(**start)) {
            splits[start.len()].count = 1;
        }

        // A piece can follow only a prefix that has a split itself.
        for from in 0..read.len() {
            if splits[from].count == 0 {
                continue;
            }

            for last in self.lengths.iter().copied() {
                let end = from + last;
                let Some(text) = read.get(from..end) else { continue };
                let Some(piece) = self.appended.get_mut(text) else { continue };

                piece.is_read = true;
                splits[end] = Splits { count: splits[end].count.saturating_add(1), last };
            }
        }
        splits
    }

    /// Returns whether a read may contain the appended piece.
    pub fn is_read(&self, text: &str) -> bool {
        self.appended[text].is_read
    }

    /// Returns the value that the key had before the piece was appended, if the reads determine it.
    pub fn before(&self, text: &str) -> Option<&'a str> {
        let piece = &self.appended[text];
        piece.before.filter(|_| piece.appends == 1)
    }
}
