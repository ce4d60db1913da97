//! `reset-root`: gives the user `root` a new password, through a member's data directory.

use std::{io::Write, path::Path, process::ExitCode};

use quorate_commands::{Failure, OutputForm, note, output};
use quorate_node::reset_root_password;
use serde_json::json;

/// Resets the password, and prints the new one.
pub(super) async fn run(data_dir: &Path, form: OutputForm, out: &mut dyn Write) -> Result<ExitCode, Failure> {
    let password = reset_root_password(data_dir).await?;
    match form {
        OutputForm::Json => output::json(out, &json!({ "password": password.expose() }))?,
        _ => writeln!(out, "{}", password.expose())?,
    }
    note(format_args!("root has this new password, and its tokens are void"));
    Ok(ExitCode::SUCCESS)
}
