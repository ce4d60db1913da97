//! Tests the reference pages in `docs/` against the code, in both directions. A test fails if a row is
//! missing, wrong or obsolete, and says which row to fix.

mod configuration;
mod constant;
mod limits;
mod metrics;
mod quantity;
mod readme;
mod settings;
mod table;
mod tutorials;
