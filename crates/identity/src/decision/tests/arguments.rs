//! Reads the arguments of a script's command.
//!
//! Addresses are letters. The member at `a` has the id 1, the one at `b` has 2, and so on. `"4@a"` is member 4 at `a`.

use std::collections::BTreeMap;

use goldenscript::{Argument, Command};
use quorate_types::NodeId;

/// The arguments that have not been read yet.
pub struct Arguments(Vec<Argument>);

impl Arguments {
    pub fn of(command: &Command) -> Arguments {
        Arguments(command.args.clone())
    }

    /// Takes the first argument without a key.
    pub fn address(&mut self) -> String {
        let first = self.0.extract_if(.., |it| matches!(it, Argument::Positional(_))).next();
        let Some(Argument::Positional(address)) = first else { panic!("the command needs an address") };
        address
    }

    pub fn flag(&mut self, name: &str) -> bool {
        self.0.extract_if(.., |it| matches!(it, Argument::Positional(word) if word == name)).next().is_some()
    }

    pub fn text(&mut self, name: &str) -> Option<String> {
        match self.0.extract_if(.., |it| matches!(it, Argument::KeyValue(key, _) if key == name)).next()? {
            Argument::KeyValue(_, value) => Some(value),
            _ => None,
        }
    }

    pub fn number(&mut self, name: &str) -> Option<u64> {
        self.text(name).map(|text| text.parse().expect("a number"))
    }

    /// Takes a list such as `"a,b,c"`.
    pub fn list(&mut self, name: &str) -> Option<Vec<String>> {
        self.text(name).map(|text| text.split_terminator(',').map(String::from).collect())
    }

    /// Takes a list such as `"a,b,4@c"`.
    pub fn members(&mut self, name: &str) -> Option<BTreeMap<NodeId, String>> {
        self.list(name).map(|list| with_ids(&list))
    }

    /// Fails if an argument was not read, so that a misspelled one cannot change a story unnoticed.
    pub fn finish(self) {
        assert_eq!(self.0, [], "unknown arguments");
    }
}

/// Returns the id that the member at `address` has, unless the script gives it another.
pub fn usual_id(address: &str) -> NodeId {
    NodeId::from(address.as_bytes()[0] - b'a') + 1
}

pub fn with_ids(list: &[String]) -> BTreeMap<NodeId, String> {
    let with_id = |entry: &String| match entry.split_once('@') {
        Some((id, address)) => (id.parse().expect("an id"), address.to_owned()),
        None => (usual_id(entry), entry.clone()),
    };
    list.iter().map(with_id).collect()
}
