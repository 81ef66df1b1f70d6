//! Runs the same command lines against either queue.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Instant;

use mesos_benches::{Result, ms};

/// A directory, and the environment that selects a cluster and its commands.
pub(crate) struct Shell {
    pub(crate) directory: PathBuf,
    pub(crate) env: Vec<(&'static str, String)>,
}

impl Shell {
    pub(crate) fn command(&self, script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-ec", script])
            .current_dir(&self.directory)
            .envs(self.env.clone())
            .stdin(Stdio::null());
        // Cargo's library path slows down the start of every program.
        command.env_remove("LD_LIBRARY_PATH");
        command
    }

    /// Returns the trimmed stdout of a script that must succeed.
    pub(crate) fn run(&self, script: &str) -> Result<String> {
        let output = self.command(script).output()?;
        if !output.status.success() {
            return Err(format!("`{script}` failed: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    /// Returns the milliseconds that a script takes.
    pub(crate) fn time(&self, script: &str) -> Result<f64> {
        let start = Instant::now();
        self.run(script).map(|_| ms(start))
    }
}
