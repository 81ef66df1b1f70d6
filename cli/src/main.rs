//! The `mesos` binary. The entry point is in `cli.rs`, and the client commands are in `../client`.

use std::io::Write;
use std::process::ExitCode;

/// Messages are allocated on one thread and freed on another. With glibc's allocator, this takes a third of a master's time
/// when all agents reregister at once.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Restricts a static glibc to its built-in name services. For any other source in nsswitch.conf(5), it would load
/// the machine's module with a second C library, and may crash.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
fn use_built_in_name_services() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
    }
    let files = [c"passwd", c"group", c"initgroups"].map(|database| (database, c"files"));
    for (database, sources) in files.into_iter().chain([(c"hosts", c"files dns")]) {
        // SAFETY: both arguments are C strings, as <nss.h> declares, and no other thread exists yet.
        let status = unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
        assert_eq!(status, 0, "glibc has the database {database:?}");
    }
}

fn main() -> ExitCode {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    use_built_in_name_services();
    let code = mesos::Mesos::new().run();
    if code == ExitCode::SUCCESS && std::io::stdout().flush().is_ok() {
        // Skip the exit handlers, in which the allocator unmaps its pages one by one. Every task ends two such processes.
        // SAFETY: _exit(2) is always safe to call.
        unsafe { nix::libc::_exit(0) }
    }
    code
}
