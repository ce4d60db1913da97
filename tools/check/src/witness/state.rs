//! The state of a key during the replay.

use quorate_types::Revision;

use crate::{
    effect,
    history::{Found, Text},
};

/// State of a key at a revision.
#[derive(Clone, Debug, Default)]
pub struct State<'a> {
    /// The value; `None` if the key does not exist.
    pub value: Option<Value<'a>>,
    /// Revision of the last change; 0 if unknown, or if there was none.
    pub modified: Revision,
    /// Revision at which the key was created.
    pub created: Revision,
    /// Number of changes since the key was created.
    pub version: u64,
    /// Last revision at which an answer or a write confirmed this state.
    pub confirmed: Revision,
    /// Whether `created` and `version` are known.
    pub counted: bool,
    /// Whether the state is known at all.
    pub known: bool,
    /// Whether the key is attached to a lease.
    pub attached: bool,
}

#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// A value that was written as a whole.
    Text(&'a str),
    /// A list, split into its elements.
    List(Vec<&'a str>),
}

impl<'a> Value<'a> {
    /// Returns whether the store would hold this value as `text`.
    pub fn is(&self, text: &str) -> bool {
        match self {
            Value::Text(own) => *own == text,
            Value::List(own) => own.iter().copied().eq(effect::elements(text)),
        }
    }

    pub fn is_list(&self, list: &[Text]) -> bool {
        match self {
            Value::Text(own) => effect::elements(own).eq(list.iter().map(|element| &**element)),
            Value::List(own) => own.iter().copied().eq(list.iter().map(|element| &**element)),
        }
    }

    pub fn push(&mut self, element: &'a str) {
        if let Value::Text(own) = self {
            *self = Value::List(effect::elements(own).collect());
        }
        if let Value::List(own) = self {
            own.push(element);
        }
    }

    pub fn text(&self) -> String {
        match self {
            Value::Text(own) => format!("{own:?}"),
            Value::List(own) => format!("{:?}", own.join(" ")),
        }
    }
}

impl<'a> State<'a> {
    /// Returns the state of a key that does not exist.
    pub fn absent() -> Self {
        State { counted: true, known: true, ..State::default() }
    }

    /// Sets the key at a revision. One revision can set a key several times, which counts as one
    /// change.
    pub fn set(&mut self, value: Value<'a>, revision: Revision) {
        if self.value.is_none() && self.known {
            self.created = revision;
            self.version = 0;
            self.counted = true;
        }
        if self.modified != revision || self.version == 0 {
            self.version += 1;
        }

        self.value = Some(value);
        self.modified = revision;
        self.confirmed = revision;
        self.known = true;
        self.attached = false;
    }

    /// Returns whether the last change may have been at this revision. Always true if `modified` is unknown.
    fn is_modified_at(&self, revision: Revision) -> bool {
        self.modified == 0 || self.modified == revision
    }

    /// Deletes the key at a revision.
    pub fn delete(&mut self, revision: Revision) {
        *self = State { modified: revision, confirmed: revision, ..State::absent() };
    }

    pub fn text(&self) -> String {
        match &self.value {
            None => "nothing".to_owned(),
            Some(value) => format!("{} (revision {})", value.text(), self.modified),
        }
    }
}

/// What an answer says about a key.
#[derive(Clone, Copy, Debug)]
pub enum Claim<'a> {
    Absent,
    Present,
    /// The key had this value and metadata.
    Found(&'a Found),
    Value(&'a str),
    /// The key held this list. A missing key is an empty list.
    List(&'a [Text]),
    /// The last change was at this revision.
    Modified(Revision),
}

impl Claim<'_> {
    /// Returns whether the value and revision match the state. The create revision and version are
    /// compared separately.
    pub fn holds(&self, state: &State<'_>) -> bool {
        match (self, &state.value) {
            (Claim::Absent, value) => value.is_none(),
            (Claim::List([]), None) => true,
            (_, None) => false,
            (Claim::Present, Some(_)) => true,
            (Claim::Found(found), Some(value)) => {
                value.is(&found.value)
                    && (found.mod_revision == 0 || state.is_modified_at(found.mod_revision))
            }
            (Claim::Value(text), Some(value)) => value.is(text),
            (Claim::List(list), Some(value)) => value.is_list(list),
            (Claim::Modified(revision), Some(_)) => state.is_modified_at(*revision),
        }
    }

    /// Returns the modification revision in the claim, or 0 if there is none.
    pub fn modified(&self) -> Revision {
        match self {
            Claim::Found(found) => found.mod_revision,
            Claim::Modified(revision) => *revision,
            _ => 0,
        }
    }

    pub fn text(&self) -> String {
        match self {
            Claim::Absent => "nothing".to_owned(),
            Claim::Present => "something".to_owned(),
            Claim::Found(found) if found.mod_revision > 0 => {
                format!("{:?} (revision {})", found.value, found.mod_revision)
            }
            Claim::Found(found) => format!("{:?}", found.value),
            Claim::Value(text) => format!("{text:?}"),
            Claim::List(list) => format!("{:?}", list.join(" ")),
            Claim::Modified(revision) => format!("a change at revision {revision}"),
        }
    }
}
