//! The `quorate` binary: parses the arguments and runs the library's CLI.

use std::{io::Write, process::ExitCode, time::Duration};

use mimalloc::MiMalloc;
use quorate::{cli, telemetry::logs};
use quorate_commands::exit_code;

/// With mimalloc, a put takes a fifth less CPU time than with glibc's allocator, which is slow when
/// one thread frees memory that another has allocated.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// How long remaining tasks may delay process exit.
const LINGER: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    // The huge pages that mimalloc requests cost 60 MB per member, and each takes 100 µs to zero. Parsing alone would
    // touch several.
    let restore_huge_pages = quorate_platform::disable_huge_pages();
    let cli = match cli::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    // A user's command would inherit the setting.
    if cli::runs_users_command(&cli) {
        restore_huge_pages();
    }
    if let Err(code) = cli::adopt_owner(&cli) {
        return code;
    }
    let runtime = match cli::runtime(&cli) {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "quorate: cannot start the runtime: {error}");
            return ExitCode::from(exit_code::FAILED);
        }
    };
    let code = runtime.block_on(cli::run(cli));
    runtime.shutdown_timeout(LINGER);
    logs::flush();
    code
}
