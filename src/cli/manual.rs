//! `quorate manual`: writes the manual pages, which have the text of `--help`.

use std::{fs, path::Path, process::ExitCode};

use quorate_commands::Failure;

use super::client_options::definition;

/// Writes one page for each command to `dir`, which is created if necessary.
pub(super) fn run(dir: &Path) -> Result<ExitCode, Failure> {
    fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(definition(), dir)).map_err(|why| {
        Failure::usage(format!("cannot write the manual pages to {}: {why}", dir.display()))
    })?;
    Ok(ExitCode::SUCCESS)
}
