//! The rules of the design. The model removes one by hiding from the real decision what that rule looks at, or by
//! overruling its step.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A refused connection does not show that a member is down.
    RefusalIsSilence,
    /// A member is followed only to a listed address.
    MovesAreListed,
    /// A replica joins only once a member lists it.
    JoinsAreListed,
    /// A replica asks its list after its start too.
    ListIsWatched,
    SuccessorWins,
    MajorityWins,
    IncumbentWins,
    TieStopsBoth,
    /// Neither silence nor a restart lifts a verdict.
    VerdictLasts,
    LoserKeepsData,
    /// A directory that has belonged to a cluster never bootstraps.
    RemovalIsRemembered,
    /// A replica asks every host behind its own name.
    OwnNameIsAsked,
}

/// The rules that apply, as those that were removed.
#[derive(Clone, Copy, Debug)]
pub struct Rules(pub &'static [Rule]);

impl Rules {
    pub const ALL: Rules = Rules(&[]);

    /// A replica with data checks its list once, and then resumes. This is how 0.1.3 behaves.
    pub const STARTUP_CHECKS: Rules = Rules(&[
        Rule::RefusalIsSilence,
        Rule::MovesAreListed,
        Rule::ListIsWatched,
        Rule::SuccessorWins,
        Rule::VerdictLasts,
        Rule::RemovalIsRemembered,
        Rule::OwnNameIsAsked,
    ]);

    pub fn has(self, rule: Rule) -> bool {
        !self.0.contains(&rule)
    }
}
