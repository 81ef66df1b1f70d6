//! The `mesos` binary. The entry point is in `run.rs`, and `commands/` has a module per subcommand.

use std::io::Write;
use std::process::ExitCode;

/// Messages are allocated on one thread and freed on another. With glibc's allocator, this takes a third of a master's time
/// when all agents reregister at once.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let code = mesos::Mesos::new().run();
    if code == ExitCode::SUCCESS && std::io::stdout().flush().is_ok() {
        // Skip the exit handlers, in which the allocator unmaps its pages one by one. Every task ends two such processes.
        // SAFETY: _exit(2) is always safe to call.
        unsafe { nix::libc::_exit(0) }
    }
    code
}
