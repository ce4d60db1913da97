//! Reads of the committed state. `reader` is the entry point, `range` shapes its answers, `counts` tells how many keys
//! a range has, `history` reads past events, and `holds` keeps compaction away from a revision that a scan is reading.
//! `noted_times` tells more exactly when revisions were written.

pub mod counts;
pub mod hash;
pub mod history;
pub mod holds;
pub mod listing;
pub mod noted_times;
pub mod plan;
pub mod range;
pub mod reader;
