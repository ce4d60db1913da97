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
    /// A cluster that does not claim this member is no rival.
    StrangersAreIgnored,
    /// A restored cluster succeeds another only on the list with which it first ran.
    SuccessorIsForAList,
    /// A refused copy or restore stays refused after a restart.
    RefusalLasts,
    /// A member compares its log with those of the leaders that it meets.
    LogsAreCompared,
    /// A leader with another history stops a member only if enough voters follow it.
    ForksAreWeighed,
    /// A sole voter does not campaign while another voter of its cluster answers.
    SoleVoterWaits,
    /// A process says nothing about the cluster's members if it was called by the name of another.
    AddressIsChecked,
    /// Data that was set aside is neither deleted nor overwritten.
    AsideIsKept,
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
        Rule::RefusalLasts,
        Rule::RemovalIsRemembered,
        Rule::OwnNameIsAsked,
    ]);

    pub fn has(self, rule: Rule) -> bool {
        !self.0.contains(&rule)
    }
}
