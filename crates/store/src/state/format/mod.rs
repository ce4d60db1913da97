//! How the state is stored in the engine. A change here is a new format: docs/upgrade.md.

pub mod block;
pub mod codec;
pub mod digest;
pub mod head;
