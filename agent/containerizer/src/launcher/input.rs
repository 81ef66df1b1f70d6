//! The program's stdin, which may be a terminal.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::unistd::{dup2_stdin, getpid, getsid, setsid};

use crate::host::error::{LaunchError, step};
use crate::plan::LaunchPlan;

const NULL: &str = "/dev/null";

pub(super) struct Input {
    file: File,
    defers_terminal: bool,
}

impl Input {
    /// Call it early, because the program's user may lack permission. The launcher leads a new session, so a terminal becomes
    /// its controlling terminal.
    pub(super) fn open(plan: &LaunchPlan) -> io::Result<Input> {
        let path = plan.input.as_deref().unwrap_or(Path::new(NULL));
        let is_pts = |path: &Path| path.starts_with("/dev/pts");
        let is_terminal = is_pts(path) || fs::read_link(path).is_ok_and(|it| is_pts(&it));
        let defers_terminal = is_terminal && plan.enter.is_some();
        let flags = if defers_terminal { nix::libc::O_NOCTTY } else { 0 };
        let file = OpenOptions::new().read(true).write(is_terminal).custom_flags(flags).open(path)?;
        Ok(Input { file, defers_terminal })
    }

    pub(super) fn is_terminal(&self) -> bool {
        self.file.is_terminal()
    }

    /// A shell's job control fails if the leader of its process group is outside its PID namespace. A process that joins
    /// another container therefore acquires its terminal only after the fork.
    pub(super) fn defers_terminal(&self) -> bool {
        self.defers_terminal
    }

    /// Acquires a [deferred](Self::defers_terminal) terminal.
    pub(super) fn acquire_terminal(&self) -> io::Result<()> {
        if self.defers_terminal {
            if getsid(None)? != getpid() {
                setsid()?;
            }
            rustix::process::ioctl_tiocsctty(&self.file)?;
        }
        Ok(())
    }

    /// In an image, opens its `/dev/null`. Through the host's mount, root could change the device's owner and mode.
    pub(super) fn in_root(self, plan: &LaunchPlan) -> Input {
        if !plan.is_in_image || plan.input.as_deref().is_some_and(|path| path != Path::new(NULL)) {
            return self;
        }
        Input { file: File::open(NULL).unwrap_or(self.file), ..self }
    }

    /// Makes this the process's stdin. Returns the previous one, which is the supervisor's control socket.
    pub(super) fn replace_stdin(self) -> Result<OwnedFd, LaunchError> {
        let control =
            io::stdin().as_fd().try_clone_to_owned().map_err(step("keep the supervisor's socket"))?;
        dup2_stdin(&self.file).map_err(step("replace the standard input"))?;
        Ok(control)
    }
}
