//! `export` and `load`: keys and values as lines of JSON.
//!
//! An export has a first and a last line of its own, which show whether the file is complete. `file` reads a file for
//! `load`, `formats` parses it, and `mistakes` names what it is otherwise.

mod export;
mod file;
mod formats;
mod left_out;
mod load;
mod mistakes;
#[cfg(test)]
mod tests;

use self::left_out::LeftOut;
pub(super) use self::{
    export::export,
    load::{BATCH_BYTES, BATCH_PAIRS, load},
};
