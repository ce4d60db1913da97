//! The option that `check` and `torture` share.

use clap::Args;
use quorate_check::Standard;

#[derive(Clone, Copy, Debug, Args)]
pub struct StandardArgs {
    /// What the store promises about transactions. A weaker standard also allows stale reads of sets. Other
    /// operations must be linearizable under any standard [default: strict-serializable, or for `check` the
    /// standard that the history records]
    #[arg(long, value_enum, value_name = "STANDARD")]
    pub standard: Option<Standard>,
}
