//! Transcripts of how the recipes treat errors and time. The scripts are in `scripts/`.
//!
//! `UPDATE_GOLDENFILES=1 cargo test --lib -p quorate-client recipes` rewrites their expected output. Review the diff
//! before you commit it.

mod cluster;
mod decision;
mod errors;
mod timelines;

use goldenscript::{Command, Context, Runner};

/// Runs each command of a script with a function.
struct Commands<F>(F);

impl<F: FnMut(&Command) -> String> Runner for Commands<F> {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn std::error::Error>> {
        Ok(self.0(command))
    }
}

fn run_script(name: &str, run: impl FnMut(&Command) -> String) {
    let path = format!("{}/src/recipes/tests/scripts/{name}", env!("CARGO_MANIFEST_DIR"));
    goldenscript::run(&mut Commands(run), path).expect("a script");
}
