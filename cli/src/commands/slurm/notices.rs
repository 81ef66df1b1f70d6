//! The messages of `sbatch`, `srun` and `salloc`.

use std::fmt::Display;
use std::io::Write;

use mesos_slurm::options::{Options, Tool};

/// Prints a command's own messages to stderr.
#[derive(Clone, Copy)]
pub(super) struct Notices {
    prefix: &'static str,
    is_quiet: bool,
}

impl Notices {
    pub(super) fn new(tool: Tool, options: &Options) -> Notices {
        let prefix = match tool {
            Tool::Sbatch => "sbatch",
            Tool::Srun => "srun",
            Tool::Salloc => "salloc",
        };
        Notices { prefix, is_quiet: options.is_quiet }
    }

    pub(super) fn info(self, message: impl Display) {
        if !self.is_quiet {
            self.warn(message);
        }
    }

    /// Prints even with `--quiet`. Makes one write, because concurrent steps share the job's stderr.
    pub(super) fn warn(self, message: impl Display) {
        let end = if crossterm::terminal::is_raw_mode_enabled().unwrap_or(false) { "\r\n" } else { "\n" };
        let line = format!("{}: {}{end}", self.prefix, crate::terminal::escaped(&message.to_string()));
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}
