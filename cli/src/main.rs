//! The `mesos` binary. The entry point is in `run.rs`, and `commands/` has a module per subcommand.

use std::process::ExitCode;

/// Messages are allocated on one thread and freed on another. With glibc's allocator, this takes a third of a master's time
/// when all agents reregister at once.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    mesos::Mesos::new().run()
}
