//! Runs the same command lines against different systems.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::{Result, ms, percentile, sized};

const NOBODY: u32 = 65_534;

/// A directory, and the environment that selects a cluster and its commands.
#[derive(Clone)]
pub struct Shell {
    /// The working directory.
    pub directory: PathBuf,
    /// Added to the benchmark's own environment.
    pub env: Vec<(&'static str, String)>,
    /// `None` for the benchmark's own user.
    pub uid: Option<u32>,
}

impl Shell {
    /// Returns `None` unless the benchmark runs as root.
    pub fn of_other_user(&self) -> Option<Shell> {
        nix::unistd::geteuid().is_root().then(|| Shell { uid: Some(NOBODY), ..self.clone() })
    }

    /// Builds a command that runs `script` with `sh -e`.
    pub fn command(&self, script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-ec", script])
            .current_dir(&self.directory)
            .envs(self.env.clone())
            .stdin(Stdio::null());
        // Cargo's library path slows down the start of every program.
        command.env_remove("LD_LIBRARY_PATH");
        if let Some(uid) = self.uid {
            command.uid(uid).gid(uid).env("HOME", &self.directory);
        }
        command
    }

    /// Returns the trimmed stdout of a script that must succeed.
    pub fn run(&self, script: &str) -> Result<String> {
        let output = self.command(script).output()?;
        if !output.status.success() {
            return Err(format!("`{script}` failed: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    /// Returns the milliseconds that a script takes.
    pub fn time(&self, script: &str) -> Result<f64> {
        let start = Instant::now();
        self.run(script).map(|_| ms(start))
    }

    /// Returns the median milliseconds of a command. The cluster gets time to become idle between runs.
    pub fn latency(&self, command: &str) -> Result<f64> {
        let once = |_| {
            std::thread::sleep(Duration::from_millis(100));
            self.time(&format!("exec {command}"))
        };
        Ok(percentile(&mut (0..sized(31)).map(once).collect::<Result<Vec<_>>>()?, 0.5))
    }
}
