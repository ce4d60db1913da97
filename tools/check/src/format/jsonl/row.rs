//! The rows of the file. `docs/history-format.md` describes the fields.

use std::{borrow::Cow, fmt};

use quorate_types::{Level, Mechanism, MemberRole, input::level, json::number};
use serde::{Deserialize, Deserializer, Serialize, de};

use crate::{
    format::text::one_of,
    history::{Fault, FinalState, Leadership, Nanos},
};

/// A string that borrows from the input unless it contains escapes.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(transparent)]
pub(super) struct Str<'a>(pub Cow<'a, str>);

impl<'a> From<&'a str> for Str<'a> {
    fn from(text: &'a str) -> Str<'a> {
        Str(Cow::Borrowed(text))
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Str<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> de::Visitor<'de> for Visitor {
            type Value = Str<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_borrowed_str<E: de::Error>(self, text: &'de str) -> Result<Str<'de>, E> {
                Ok(Str(Cow::Borrowed(text)))
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Str<'de>, E> {
                Ok(Str(Cow::Owned(text.to_owned())))
            }
        }
        deserializer.deserialize_str(Visitor)
    }
}

/// A field for which an explicit `null` (`Some(None)`) differs from an omitted value (`None`).
pub(super) type Nullable<T> = Option<Option<T>>;

fn nullable<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Nullable<T>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

/// A value that is serialized by name.
pub(super) trait Named: Copy + 'static {
    const ALL: &'static [Self];
    /// Other accepted names, such as those that earlier releases wrote, each with its value.
    const ALIASES: &'static [(&'static str, Self)] = &[];
    fn name(self) -> &'static str;

    /// Returns what to write instead of an unknown name, if the name has a known meaning.
    fn tip(_unknown: &str) -> Option<String> {
        None
    }
}

/// Serializes a value by its name.
#[derive(Clone, Copy, Debug)]
pub(super) struct Name<T>(pub T);

impl<T: Named> Serialize for Name<T> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.name())
    }
}

impl<'de, T: Named> Deserialize<'de> for Name<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let found = Str::deserialize(deserializer)?.0;
        let mut known = T::ALL.iter().map(|value| (value.name(), *value)).chain(T::ALIASES.iter().copied());
        known.find(|(name, _)| *name == found).map(|(_, value)| Name(value)).ok_or_else(|| {
            let names: Vec<_> = T::ALL.iter().map(|value| value.name()).collect();
            let tip = T::tip(&found).map(|tip| format!(": {tip}")).unwrap_or_default();
            de::Error::custom(format!("expected {}, found {found:?}{tip}", one_of(&names)))
        })
    }
}

/// A level's parameters are stored in separate fields.
impl Named for Level {
    const ALL: &[Level] = &Level::ALL;
    const ALIASES: &[(&str, Level)] = &level::ALIASES;

    fn name(self) -> &'static str {
        Level::name(self)
    }

    /// A history records no routes.
    fn tip(unknown: &str) -> Option<String> {
        level::tip(unknown, |read| read.level.to_string())
    }
}

impl Named for Mechanism {
    const ALIASES: &[(&str, Mechanism)] = &[("certificate", Mechanism::StalenessBound)];
    const ALL: &[Mechanism] = &[
        Mechanism::ReadIndex,
        Mechanism::LogEntry,
        Mechanism::LeaderLease,
        Mechanism::Local,
        Mechanism::StalenessBound,
    ];

    fn name(self) -> &'static str {
        Mechanism::name(self)
    }
}

impl Named for MemberRole {
    const ALL: &[MemberRole] = &[
        MemberRole::Leader,
        MemberRole::Follower,
        MemberRole::Candidate,
        MemberRole::Learner,
        MemberRole::Stopped,
    ];

    fn name(self) -> &'static str {
        MemberRole::name(self)
    }
}

/// Declares an enum and implements [`Named`] for it.
macro_rules! names {
    ($name:ident { $($value:ident = $text:literal),+ $(,)? }) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum $name { $($value),+ }

        impl Named for $name {
            const ALL: &[$name] = &[$($name::$value),+];

            fn name(self) -> &'static str {
                match self { $($name::$value => $text),+ }
            }
        }
    };
}

names! {
    Function {
        Read = "read", Write = "write", Delete = "delete", Cas = "cas", Range = "range", Txn = "txn",
        Acquire = "acquire", Renew = "renew", Release = "release", Guarded = "guarded", Grant = "grant",
        KeepAlive = "keep-alive", Revoke = "revoke", Attach = "attach",
    }
}

names! { End { Ok = "ok", Fail = "fail", Info = "info" } }

fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FoundRow<'a> {
    #[serde(borrow)]
    pub value: Str<'a>,
    #[serde(deserialize_with = "number", default, skip_serializing_if = "is_zero")]
    pub mod_revision: u64,
    #[serde(deserialize_with = "number", default, skip_serializing_if = "is_zero")]
    pub create_revision: u64,
    #[serde(deserialize_with = "number", default, skip_serializing_if = "is_zero")]
    pub version: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PairRow<'a> {
    #[serde(borrow)]
    pub key: Str<'a>,
    pub value: Str<'a>,
    #[serde(deserialize_with = "number", default, skip_serializing_if = "is_zero")]
    pub mod_revision: u64,
    #[serde(deserialize_with = "number", default, skip_serializing_if = "is_zero")]
    pub create_revision: u64,
    #[serde(deserialize_with = "number", default, skip_serializing_if = "is_zero")]
    pub version: u64,
}

/// A condition, with either `value` or `mod_revision`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ConditionRow<'a> {
    #[serde(borrow)]
    pub key: Str<'a>,
    #[serde(borrow, default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
    pub value: Nullable<Str<'a>>,
    #[serde(deserialize_with = "number", default, skip_serializing_if = "Option::is_none")]
    pub mod_revision: Option<u64>,
}

/// A transaction step. Exactly one of `read`, `write`, `list` and `append` is set, and holds the key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct StepRow<'a> {
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub read: Option<Str<'a>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub write: Option<Str<'a>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub list: Option<Str<'a>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub append: Option<Str<'a>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub value: Option<Str<'a>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub element: Option<Str<'a>>,
    #[serde(borrow, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
    pub found: Nullable<FoundRow<'a>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub elements: Option<Vec<Str<'a>>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct OperationRow<'a> {
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub process: Option<u64>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub part: Option<Str<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub f: Option<Name<Function>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub key: Option<Str<'a>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub value: Option<Str<'a>>,
    #[serde(borrow, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
    pub old: Nullable<Str<'a>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub new: Option<Str<'a>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<Str<'a>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub when: Option<Vec<ConditionRow<'a>>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub steps: Option<Vec<StepRow<'a>>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub lock: Option<Str<'a>>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Nanos>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<Name<Level>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age_ms: Option<f64>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub min_revision: Option<u64>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub call: Option<Nanos>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub ret: Option<Nanos>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Name<End>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub error: Option<Str<'a>>,
    #[serde(borrow, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
    pub found: Nullable<FoundRow<'a>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub pairs: Option<Vec<PairRow<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub existed: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swapped: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub done: Option<bool>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub sure_until: Option<Nanos>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub applied: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Name<MemberRole>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mechanism: Option<Name<Mechanism>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub served: Option<Name<Level>>,
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub staleness_bound: Option<Nanos>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored: Option<bool>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventRow<'a> {
    #[serde(borrow)]
    pub key: Str<'a>,
    #[serde(default)]
    pub value: Option<Str<'a>>,
    #[serde(deserialize_with = "number")]
    pub revision: u64,
    #[serde(deserialize_with = "number", default, skip_serializing_if = "is_zero")]
    pub create_revision: u64,
    #[serde(deserialize_with = "number", default, skip_serializing_if = "is_zero")]
    pub version: u64,
    #[serde(borrow, default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
    pub previous: Nullable<Str<'a>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OpenedRow {
    #[serde(deserialize_with = "number")]
    pub from: u64,
}

/// A progress report: all events up to a revision have been delivered.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProgressRow {
    #[serde(deserialize_with = "number")]
    pub revision: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CancelledRow<'a> {
    #[serde(borrow, default)]
    pub why: Str<'a>,
    #[serde(deserialize_with = "number", default, skip_serializing_if = "Option::is_none")]
    pub compacted: Option<u64>,
}

/// A watch message. Exactly one of `opened`, `events`, `progress` and `cancelled` is set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeliveryRow<'a> {
    #[serde(deserialize_with = "number")]
    pub watch: u64,
    #[serde(borrow)]
    pub prefix: Str<'a>,
    #[serde(deserialize_with = "number")]
    pub at: Nanos,
    #[serde(deserialize_with = "number", default, skip_serializing_if = "is_zero")]
    pub node: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opened: Option<OpenedRow>,
    #[serde(borrow, default, skip_serializing_if = "Option::is_none")]
    pub events: Option<Vec<EventRow<'a>>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<ProgressRow>,
    #[serde(borrow, default, skip_serializing_if = "Option::is_none")]
    pub cancelled: Option<CancelledRow<'a>>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FaultRow<T = Fault> {
    pub fault: T,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LeaderRow<T = Leadership> {
    pub leader: T,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FinalRow<T = FinalState> {
    #[serde(rename = "final")]
    pub state: T,
}
