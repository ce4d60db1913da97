//! The right to read or write a range of keys.

use std::fmt;

use crate::KeyRange;

/// What a permission allows. Writing does not imply reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Access {
    /// Read, watch and compare keys.
    Read,
    /// Put and delete keys.
    Write,
    /// Both.
    ReadWrite,
}

impl Access {
    /// Whether this includes reading.
    pub fn reads(self) -> bool {
        self != Access::Write
    }

    /// Whether this includes writing.
    pub fn writes(self) -> bool {
        self != Access::Read
    }

    /// The name on the command line: `read`, `write` or `readwrite`.
    pub fn name(self) -> &'static str {
        match self {
            Access::Read => "read",
            Access::Write => "write",
            Access::ReadWrite => "readwrite",
        }
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The right to read or write a range of keys.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Access, KeyRange, Permission};
///
/// let permission = Permission::new(Access::Read, KeyRange::prefix("config/"));
/// assert!(permission.access.reads() && permission.keys.contains(b"config/port"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Permission {
    /// What is allowed.
    pub access: Access,
    /// The keys for which it is allowed.
    pub keys: KeyRange,
}

impl Permission {
    /// Allows `access` to a key or a range.
    pub fn new(access: Access, keys: impl Into<KeyRange>) -> Permission {
        Permission { access, keys: keys.into() }
    }

    /// Gives a range that begins with the first key one spelling. Quorate's API starts it at the empty key, and
    /// etcd's API at a zero byte.
    #[doc(hidden)]
    pub fn normalized(mut self) -> Permission {
        if *self.keys.start == *b"\0" && self.keys.single().is_none() {
            self.keys.start.clear();
        }
        self
    }
}
