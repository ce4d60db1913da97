use std::fmt;

/// A condition that blocks writes until an operator clears it. Alarms are part of the replicated state.
/// Clients of the etcd API raise and clear them.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::Alarm;
///
/// let alarm = Alarm::NoSpace;
/// assert_eq!(alarm.name(), "no-space");
/// assert_eq!(Alarm::from_number(alarm.number().into()), Some(alarm));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Alarm {
    /// A member is out of disk space. Puts and new leases are refused; reads and deletes still work.
    NoSpace,
    /// A member's data has diverged from the rest of the cluster. Every write is refused.
    Corrupt,
}

impl Alarm {
    /// All alarms.
    pub const ALL: [Alarm; 2] = [Alarm::NoSpace, Alarm::Corrupt];

    /// The name of the alarm in messages, such as `no-space`.
    pub fn name(self) -> &'static str {
        match self {
            Alarm::NoSpace => "no-space",
            Alarm::Corrupt => "corrupt",
        }
    }

    /// The stable number that identifies the alarm in the log and the state.
    pub fn number(self) -> u8 {
        match self {
            Alarm::NoSpace => 1,
            Alarm::Corrupt => 2,
        }
    }

    /// Returns the alarm with this number, or `None` if there is none.
    pub fn from_number(number: u64) -> Option<Alarm> {
        Alarm::ALL.into_iter().find(|alarm| u64::from(alarm.number()) == number)
    }
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
