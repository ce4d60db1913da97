//! What the page shows instead of the grid, during a story that is not about the counter.

use quorate_check::history::Nanos;
use serde::Serialize;

use super::Tone;
use crate::playground::view::ms;

/// The number of states that a part keeps. Other clients can add any number, so the oldest is dropped.
const STATES_MAX: usize = 32;

/// The parts of a story, such as a client or a lock. Most stories have none.
#[derive(Clone, Default, Serialize)]
pub struct Scene(Vec<Part>);

#[derive(Clone, Serialize)]
struct Part {
    name: &'static str,
    /// Oldest first. Each lasts until the next one begins.
    states: Vec<State>,
}

#[derive(Clone, Serialize)]
struct State {
    label: String,
    tone: Tone,
    from: f64,
}

impl Scene {
    pub(super) fn new(names: &[&'static str]) -> Scene {
        Scene(names.iter().map(|name| Part { name, states: Vec::new() }).collect())
    }

    /// Puts a part into a new state.
    pub(super) fn set(&mut self, name: &str, label: String, tone: Tone, now: Nanos) {
        let part = self.0.iter_mut().find(|part| part.name == name).expect("the story has named its parts");
        if part.states.len() >= STATES_MAX {
            part.states.remove(0);
        }
        part.states.push(State { label, tone, from: ms(now) });
    }
}
