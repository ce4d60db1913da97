//! The released items of `quorate-lab` that the launcher implements.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

use quorate_lab::torture::{
    TortureError,
    cluster::{Certificates, Process, peak_mib},
};

#[test]
fn processes_and_certificates_keep_their_signatures() {
    let _: fn(&Path, PathBuf) -> Result<Certificates, TortureError> = Certificates::create;
    let _: fn(Command, &Path) -> io::Result<Process> = Process::start;
    let _: fn(&mut Process) -> Option<String> = Process::exit_status;
    assert!(peak_mib(std::process::id()) > 0);
}
