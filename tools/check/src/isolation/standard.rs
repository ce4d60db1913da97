//! The standards for transactions, and the anomalies that each one forbids.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// What a store promises about its transactions. Each standard forbids all that the ones before it forbid.
///
/// The definitions are those of Adya (*Weak Consistency*, 1999). For snapshot isolation, they are those of Cerone and
/// Gotsman (*Analysing Snapshot Isolation*, PODC 2016), in which a snapshot may be of any age. Elle uses the same ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[non_exhaustive]
pub enum Standard {
    /// Transactions see only what others have committed.
    ReadCommitted,
    /// Each transaction reads one snapshot, and concurrent transactions write different keys.
    SnapshotIsolation,
    /// Some order of the transactions explains all answers.
    #[cfg_attr(feature = "clap", value(name = "serializable", alias = "serializability"))]
    Serializability,
    /// That order also respects real time.
    #[default]
    #[cfg_attr(feature = "clap", value(name = "strict-serializable", alias = "strict-serializability"))]
    StrictSerializability,
}

impl Standard {
    /// All standards, from the weakest to the strongest.
    pub const ALL: [Standard; 4] = [
        Standard::ReadCommitted,
        Standard::SnapshotIsolation,
        Standard::Serializability,
        Standard::StrictSerializability,
    ];

    /// Returns the name on the command line and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Standard::ReadCommitted => "read-committed",
            Standard::SnapshotIsolation => "snapshot-isolation",
            Standard::Serializability => "serializable",
            Standard::StrictSerializability => "strict-serializable",
        }
    }

    /// Returns whether transactions must take effect between their call and their answer.
    pub fn is_strict(self) -> bool {
        self == Standard::StrictSerializability
    }

    /// Returns the next weaker standard.
    pub(crate) fn weaker(self) -> Option<Standard> {
        Standard::ALL.into_iter().rfind(|other| *other < self)
    }

    /// Returns the weakest standard that forbids an anomaly of transactions over lists.
    pub(crate) fn forbidding(anomaly: &str) -> Standard {
        match anomaly {
            _ if anomaly.ends_with("-process") || anomaly.ends_with("-realtime") => {
                Standard::StrictSerializability
            }
            "write-skew" | "G2" => Standard::Serializability,
            "lost-update"
            | "G-single"
            | "non-repeatable-read"
            | "long-fork"
            | "G-nonadjacent"
            | "write-conflict" => Standard::SnapshotIsolation,
            _ => Standard::ReadCommitted,
        }
    }
}

/// Writes the standard's name as it appears in a sentence.
impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Standard::ReadCommitted => "read committed",
            Standard::SnapshotIsolation => "snapshot isolation",
            Standard::Serializability => "serializability",
            Standard::StrictSerializability => "strict serializability",
        })
    }
}

impl Serialize for Standard {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for Standard {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Standard, D::Error> {
        let name = String::deserialize(deserializer)?;
        Standard::ALL.into_iter().find(|standard| standard.name() == name).ok_or_else(|| {
            let names = Standard::ALL.map(Standard::name).join(", ");
            D::Error::custom(format!("expected one of {names}, found {name:?}"))
        })
    }
}
