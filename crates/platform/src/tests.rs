//! What both systems must do alike.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read, Write},
    os::{fd::AsRawFd, unix::process::CommandExt},
    process::{Command, Stdio},
    thread,
    time::Instant,
};

use rustix::process::{Pid, Signal, getpid};

use super::*;

#[test]
fn a_process_is_described_until_it_is_reaped() -> io::Result<()> {
    let mut command = Command::new("sh");
    command.args(["-c", "echo started; read line"]).env("MARK", "1").process_group(0);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut String::new())?;
    let (id, pid) = (child.id(), Pid::from_child(&child));

    let process = Process::find(id).unwrap();
    assert_eq!((process.parent, process.group), (Some(getpid()), Some(pid)));
    assert!(!process.is_zombie && !process.is_stopped);
    assert_eq!(process.arguments(), ["sh", "-c", "echo started; read line"]);
    assert!(!process.has_variable("MAR"));
    assert!(process.resident_bytes() > Some(0));
    assert!(Process::all().iter().any(|other| (other.pid, other.started) == (pid, process.started)));

    process.signal(Signal::STOP);
    let deadline = Instant::now() + Duration::from_secs(60);
    while !Process::find(id).unwrap().is_stopped && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(1));
    }
    let is_stopped = Process::find(id).unwrap().is_stopped;
    process.signal(Signal::KILL);
    child.wait()?;
    assert!(is_stopped);
    assert!(Process::find(id).is_none());
    Ok(())
}

#[test]
fn a_process_knows_its_own_variables() {
    assert!(Process::find(std::process::id()).unwrap().has_variable("PATH"));
}

#[test]
fn impossible_process_ids_are_not_found() {
    assert!(Process::find(0).is_none() && Process::find(u32::MAX).is_none());
}

#[test]
fn the_time_since_boot_includes_the_time_awake() {
    let awake = time_awake();
    assert!(awake > Duration::ZERO && time_since_boot() >= awake);
}

#[test]
fn rust_programs_ignore_sigpipe_but_not_sigterm() {
    assert!(is_signal_ignored(Signal::PIPE) && !is_signal_ignored(Signal::TERM));
}

#[test]
fn a_descriptor_can_be_opened_by_its_path() -> io::Result<()> {
    let (reader, mut writer) = io::pipe()?;
    let path = descriptor_path(reader.as_raw_fd());
    let mut byte = [0];
    writer.write_all(&[7])?;
    File::open(&path)?.read_exact(&mut byte)?;
    assert_eq!(byte, [7]);
    assert!(is_descriptor_path(&path) && !is_descriptor_path("/dev/stdin".as_ref()));
    assert!(open_descriptors() >= Some(5));
    Ok(())
}

#[test]
fn a_shortcut_leads_to_a_socket_in_a_long_directory() {
    use std::os::unix::net::{UnixListener, UnixStream};

    let long = std::env::temp_dir().join(format!("{}-{}", "long".repeat(30), std::process::id()));
    std::fs::create_dir(&long).unwrap();
    let _listener = UnixListener::bind(Shortcut::to(&long).unwrap().path().join("socket")).unwrap();

    let shortcut = Shortcut::to(&long).unwrap();
    UnixStream::connect(shortcut.path().join("socket")).unwrap();
    assert!(Shortcut::matches(&shortcut.path()) && !Shortcut::matches(&long));
    std::fs::remove_dir_all(long).unwrap();
}
