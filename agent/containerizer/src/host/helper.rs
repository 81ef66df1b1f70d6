//! Programs that configure this process's namespaces from the outside. A process cannot leave a user namespace, so
//! each helper is forked before the namespace exists, and waits.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use rustix::fs::{MemfdFlags, memfd_create};

use super::environment::DEFAULT_PATH;

pub(crate) fn is_installed(program: &str) -> bool {
    std::env::split_paths(DEFAULT_PATH).any(|directory| directory.join(program).is_file())
}

/// A helper that has not executed its program yet. It is killed when this process exits.
pub(crate) struct Helper {
    program: &'static str,
    child: Child,
    stderr: File,
}

impl Helper {
    pub(crate) fn fork(program: &'static str, arguments: &[String], directory: &Path) -> io::Result<Helper> {
        let stderr = File::from(memfd_create(program, MemfdFlags::CLOEXEC)?);
        let mut command = Command::new("/bin/sh");
        // The container's stop signal must not take its network away.
        let script = r#"trap '' HUP INT QUIT TERM; read -r line && exec "$0" "$@" 3>&1 >/dev/null"#;
        command
            .args(["-c", script, program])
            .args(arguments)
            .env("PATH", DEFAULT_PATH)
            .current_dir(directory);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr.try_clone()?);
        // SAFETY: the closure makes one system call and does not allocate.
        unsafe { command.pre_exec(|| Ok(set_pdeathsig(Signal::SIGKILL)?)) };
        Ok(Helper { program, child: command.spawn()?, stderr })
    }

    /// Runs the program until it exits, or reports on file descriptor 3 that it is ready. An error has its stderr.
    pub(crate) fn run(mut self) -> io::Result<()> {
        self.child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?.write_all(b"\n")?;
        let is_ready = self.child.stdout.take().is_some_and(|mut pipe| pipe.read_exact(&mut [0]).is_ok());
        if is_ready || self.child.wait()?.success() {
            return Ok(());
        }
        self.stderr.rewind()?;
        let message = io::read_to_string(self.stderr)?.trim().replace('\n', "; ");
        Err(io::Error::other(format!("`{}` failed: {message}", self.program)))
    }
}
