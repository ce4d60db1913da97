//! Reads of the committed state. `reader` is the entry point, `range` shapes its answers, `history` reads past
//! events, and `holds` keeps compaction away from a revision that a scan is reading.

pub mod hash;
pub mod history;
pub mod holds;
pub mod listing;
pub mod plan;
pub mod range;
pub mod reader;
