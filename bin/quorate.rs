//! The `quorate` binary: parses the arguments and runs the library's CLI.

use std::{env, io::Write, process::ExitCode, time::Duration};

use mimalloc::{MiMalloc, sys};
use quorate::{cli, telemetry::logs};
use quorate_commands::exit_code;
use quorate_config::machine;

/// With mimalloc, a put takes a fifth less CPU time than with glibc's allocator, which is slow when
/// one thread frees memory that another has allocated.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// With less memory than this, freed pages go back to the system at once. mimalloc otherwise keeps them for a second,
/// which saves CPU time, but takes up to 100 MiB under large writes.
const AMPLE_MEMORY_BYTES: u64 = 512 << 20;

/// How long remaining tasks may delay process exit.
const LINGER: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    // The huge pages that mimalloc requests cost 60 MB per member, and each takes 100 µs to zero. Parsing alone would
    // touch several.
    let restore_huge_pages = quorate_platform::disable_huge_pages();
    let cli = match cli::parse(env::args_os()) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    if machine::memory() < AMPLE_MEMORY_BYTES && env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        purge_at_once();
    }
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

/// Makes the allocator return freed pages to the system without a delay. Call it before other threads start.
#[expect(unsafe_code, reason = "mimalloc has no safe function for its options")]
fn purge_at_once() {
    // SAFETY: the option exists, and no other thread reads it yet.
    unsafe { sys::mi_option_set(sys::mi_option_purge_delay, 0) }
}
