//! The faults that [`Nemesis`] cannot name, because a released enum gets no new variants.

use super::Nemesis;

/// A special case of a [`Nemesis`], with a name of its own. The history records it under the kind of that nemesis,
/// and its description begins with its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Special {
    /// Loses the answers to some requests that the members have carried out.
    LostAnswer,
    /// Kills one member or all, and discards what they have not synced.
    PowerCut,
    /// Kills a member during a compaction.
    CompactKill,
    /// Kills a member during its defragmentation.
    DefragKill,
    /// Isolates a follower until it needs a snapshot to catch up.
    CatchUp,
    /// Cuts the clients off from all members.
    CutOff,
    /// Cuts the link between two of the user's servers, which both still reach the others.
    Partial,
}

impl Special {
    pub const ALL: [Special; 7] = [
        Special::LostAnswer,
        Special::PowerCut,
        Special::CompactKill,
        Special::DefragKill,
        Special::CatchUp,
        Special::CutOff,
        Special::Partial,
    ];

    /// The name on the command line and in the summary.
    pub fn name(self) -> &'static str {
        match self {
            Special::LostAnswer => "lost-answer",
            Special::PowerCut => "power-cut",
            Special::CompactKill => "compact-kill",
            Special::DefragKill => "defrag-kill",
            Special::CatchUp => "catch-up",
            Special::CutOff => "cut-off",
            Special::Partial => "partial",
        }
    }

    /// The nemesis that decides which members the fault may affect, and which other faults it may overlap. A power
    /// cut of all members is a [`Nemesis::KillAll`] instead.
    pub(super) fn nemesis(self) -> Nemesis {
        match self {
            Special::LostAnswer => Nemesis::Drop,
            Special::PowerCut | Special::CompactKill | Special::DefragKill => Nemesis::Kill,
            Special::CatchUp | Special::Partial => Nemesis::Partition,
            Special::CutOff => Nemesis::Client,
        }
    }
}
