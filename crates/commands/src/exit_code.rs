//! The exit codes of `quorate`. Scripts rely on them, and `docs/cli.md` lists them for each command.

/// The command has done its work.
pub const SUCCESS: u8 = 0;
/// The answer is no: something does not exist, or a condition does not hold.
pub const NEGATIVE: u8 = 1;
/// The arguments, the settings or the request are invalid.
pub const USAGE: u8 = 2;
/// `check` or `torture` has reached no verdict.
pub const INCONCLUSIVE: u8 = 2;
/// The server, the network or this machine has failed.
pub const FAILED: u8 = 3;
/// The member was removed from its cluster.
pub const REMOVED: u8 = 4;
/// The user is not logged in, or lacks a permission.
pub const DENIED: u8 = 5;
/// The user's program cannot be run.
pub const PROGRAM_UNUSABLE: u8 = 126;
/// The user's program does not exist.
pub const PROGRAM_NOT_FOUND: u8 = 127;
/// The user has interrupted the command. A shell reports Ctrl-C with this code.
pub const INTERRUPTED: u8 = 130;
/// SIGTERM has ended the command. A shell reports that with this code.
pub const TERMINATED: u8 = 143;
