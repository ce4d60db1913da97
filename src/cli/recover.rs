//! `recover`: makes the data of one surviving member a new cluster.

use std::{
    io::{self, Write},
    path::PathBuf,
    process::ExitCode,
};

use quorate_commands::{Failure, OutputForm, note, output};
use quorate_common::env::blocking;
use quorate_node::Survivor;
use quorate_types::Error;

use super::{args::BumpArgs, backup::print, restore::note_deleted_locks};

/// Creates a new cluster from the data of a surviving member, once the user has confirmed it.
pub(super) async fn run(
    data_dir: PathBuf,
    bump: BumpArgs,
    is_confirmed: bool,
    form: OutputForm,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    let shown = data_dir.display().to_string();
    let recovering = blocking(move || {
        let survivor = Survivor::open(&data_dir)?;
        let id = survivor.id();
        if !is_confirmed && !confirm(&survivor) {
            return Ok(None);
        }
        survivor.found_cluster(bump.bump_revision).map(|(restored, own)| Some((id, restored, own)))
    });
    let recovered: Result<_, Error> = recovering.await.map_err(Failure::other)?;
    let Some((id, restored, own)) = recovered? else {
        return Err(Failure::usage("not confirmed: nothing was changed"));
    };
    match form {
        OutputForm::Json => output::json(out, &restored)?,
        _ => print(out, form, &restored.begins_with)?,
    }
    note_deleted_locks(&restored);
    note(format_args!(
        "now start the member: quorate serve --id {id} --data-dir {shown} --member {id}={},{}\n\
         If it has the setting `peers`, start it as usual instead, and the other replicas after `quorate set-aside`",
        own.peer, own.client
    ));
    Ok(ExitCode::SUCCESS)
}

/// Prints the position of the member's last log entry and what may be lost. Returns whether the user answers
/// yes.
fn confirm(survivor: &Survivor) -> bool {
    let log = survivor.last_entry().map_or("is empty".to_owned(), |last| format!("ends with {last}"));
    note(format_args!(
        "member {} of cluster {} will become the only member of a new cluster. Its log {log}: later writes \
         will be lost. No other member of the old cluster may ever run again. Type yes to continue:",
        survivor.id(),
        survivor.cluster_id()
    ));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok() && answer.trim() == "yes"
}
