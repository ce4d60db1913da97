//! What the page shows instead of the grid, during a story that is not about the counter.

use serde::Serialize;

use super::Tone;

/// The number of states that the page has room for in a part. The oldest is dropped.
const STATES_MAX: usize = 5;

/// The parts of a story, such as a client or a lock. Most stories have none.
#[derive(Clone, Default, Serialize)]
pub struct Scene(Vec<Part>);

#[derive(Clone, Serialize)]
struct Part {
    name: &'static str,
    /// Oldest first.
    states: Vec<State>,
}

#[derive(Clone, Serialize)]
struct State {
    label: String,
    tone: Tone,
}

impl Scene {
    pub(super) fn new(names: &[&'static str]) -> Scene {
        Scene(names.iter().map(|name| Part { name, states: Vec::new() }).collect())
    }

    /// Puts a part into a new state.
    pub(super) fn set(&mut self, name: &str, label: String, tone: Tone) {
        let part = self.0.iter_mut().find(|part| part.name == name).expect("the story has named its parts");
        if part.states.len() >= STATES_MAX {
            part.states.remove(0);
        }
        part.states.push(State { label, tone });
    }
}
