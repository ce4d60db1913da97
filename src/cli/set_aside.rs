//! `set-aside`: moves the data of a stopped member into a subdirectory of its data directory.

use std::{io::Write, path::PathBuf, process::ExitCode};

use quorate_commands::{Failure, OutputForm, note, output};
use quorate_common::env::blocking;
use quorate_node::set_aside;
use serde_json::json;

/// Sets the data aside, and prints where it is now.
pub(super) async fn run(
    data_dir: PathBuf,
    form: OutputForm,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    let moved_to = blocking(move || set_aside(&data_dir)).await.map_err(Failure::other)??;
    let moved_to = moved_to.map(|path| path.display().to_string());

    match (form, moved_to) {
        (OutputForm::Json, moved_to) => output::json(out, &json!({ "moved_to": moved_to }))?,
        (_, Some(path)) => writeln!(out, "{path}")?,
        (_, None) => note("no data is left to set aside"),
    }
    Ok(ExitCode::SUCCESS)
}
