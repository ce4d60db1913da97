//! Skips tests for which the machine lacks a tool or a privilege, and reports each skip.
//!
//! Each function returns whether its need is met. If not, it appends `TEST NAME: needs WHAT` to the file that
//! `SKIP_LOG` names, or else to standard error. Call it on the test's own thread, which has the test's name.
//! Tests may use `sh`, `grep`, `sed` and the core utilities without asking.

use std::{
    env,
    fs::{self, File},
    io::{self, Write},
    path::Path,
    process::Command,
    thread,
};

/// Returns from a test unless a need is met, as in `needs::require!(tool("curl"), python())`.
macro_rules! require {
    ($($need:ident($($argument:expr),*)),+) => {
        if $(!$crate::support::needs::$need($($argument),*))||+ {
            return;
        }
    };
}
pub(crate) use require;

/// Needs `what`, for which the caller has probed.
#[must_use]
pub fn that(what: &str, is_met: bool) -> bool {
    if !is_met {
        let line = format!("{}: needs {what}\n", thread::current().name().unwrap_or("a test"));
        // A single write keeps the lines of concurrent tests apart. The harness captures only the print macros.
        let written = match env::var_os("SKIP_LOG") {
            Some(path) => File::options()
                .append(true)
                .create(true)
                .open(path)
                .and_then(|mut log| log.write_all(line.as_bytes())),
            None => io::stderr().write_all(line.as_bytes()),
        };
        written.expect("the skip is reported");
    }
    is_met
}

/// Needs `what`, which is present if the shell command `probe` succeeds.
#[must_use]
pub fn probed(what: &str, probe: &str) -> bool {
    that(what, succeeds(Command::new("sh").args(["-c", probe])))
}

/// Needs a program, given by its name or its path.
#[must_use]
pub fn tool(program: &str) -> bool {
    that(program, succeeds(Command::new("sh").args(["-c", r#"command -v "$0""#, program])))
}

#[must_use]
pub fn script() -> bool {
    probed("util-linux's script and a pseudo-terminal", "SHELL=/bin/sh script -qec true /dev/null")
}

#[must_use]
pub fn setsid() -> bool {
    probed("util-linux's setsid", "setsid -fw true")
}

#[must_use]
pub fn su() -> bool {
    // For any other user, trying `su` would count as a failed login.
    probed("root, su and the user nobody", r#"[ "$(id -u)" = 0 ] && su -s /bin/sh nobody -c true"#)
}

#[must_use]
pub fn test_hosts() -> bool {
    let bridge = "PATH=$PATH:/usr/sbin unshare --user --map-root-user --net ip link add lan type bridge";
    probed("iproute2, util-linux and user namespaces", bridge)
}

#[must_use]
pub fn curl_with_http2() -> bool {
    probed("curl with HTTP/2", "curl --version | grep -w HTTP2")
}

#[must_use]
pub fn python() -> bool {
    probed("Python 3.15", "python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))'")
}

/// Needs the version of Go that the module in `dir` asks for, and the module's dependencies.
#[must_use]
pub fn go(dir: &Path) -> bool {
    let module = fs::read_to_string(dir.join("go.mod")).expect("a Go module");
    let version = module.lines().find_map(|line| line.strip_prefix("go ")).expect("a Go version");
    let release = version.split('.').take(2).collect::<Vec<_>>().join(".");
    // Go has a tag for its own release, and for each earlier one.
    let probe = format!("go list -f '{{{{context.ReleaseTags}}}}' runtime | grep -Fw go{release}");
    probed(&format!("Go {release}"), &probe)
        && that(
            "the example's Go modules",
            succeeds(Command::new("go").args(["mod", "download"]).current_dir(dir)),
        )
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}
