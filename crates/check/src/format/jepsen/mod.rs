//! Jepsen's format: EDN maps `{:index :time :process :type :f :value :error}`, one after another or
//! in one vector.
//!
//! | Jepsen | history |
//! |---|---|
//! | `:read nil`, `:write v`, `:cas [old new]` | a register under the key [`REGISTER`]; with tuples `[k v]`, the key `k` |
//! | `:txn [[:append k v] [:r k nil] [:w k v]]` | a transaction; `:r` reads a list if the file contains appends |
//! | `:add v`, `:read` of the whole set | a write of the key `set/v`, a read of the prefix `set/`; with tuples, the prefix is `set/k/` |
//! | `:acquire`, `:release` | the lock [`REGISTER`], without a token; with tuples `[k nil]`, the lock `k` |
//! | `:process :nemesis` | faults |
//!
//! An `:ok` read of `nil` means that nothing was found. (Knossos treats it as "any value".) A
//! `:fail` means only that the operation was not applied, even for a `:cas`. An `:info` or a call
//! that never completes has an unknown outcome, and its process must not make further calls. Line
//! order is taken to be chronological: timestamps are adjusted so that they strictly increase.
//!
//! EDN values are converted to strings in a way that keeps distinct values distinct. An integer becomes
//! its digits, and a keyword keeps its colon. A string is unchanged, but keeps its quotes if it could
//! be mistaken for another value.

mod convert;
mod nemesis;
mod read;
mod value;
mod write;

pub use self::{
    read::read,
    write::{ExportError, write_lists, write_register},
};

/// The default register key and lock name, for files that do not specify one.
pub const REGISTER: &str = "r";

/// Key prefix for the elements of a set.
pub const SET: &str = "set/";

#[cfg(test)]
mod tests;
