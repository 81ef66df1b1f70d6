//! A HyperQueue server and one worker, driven by the command `hq`. They keep their state only in memory.

use std::process::{Child, Stdio};

use crate::Result;
use crate::host::{eventually, scratch};
use crate::shell::Shell;

/// The daemons are killed on drop.
pub struct HyperQueue {
    /// Has the command in `$HQ`.
    pub shell: Shell,
    /// Such as `0.27.0`.
    pub version: String,
    daemons: Vec<Child>,
}

impl HyperQueue {
    /// Starts `$HQ`, or `hq` from `PATH`. Returns `None` if there is neither. The server listens on all interfaces, so call
    /// [`leave_host_network`](crate::peers::leave_host_network) first.
    pub fn start(n_cpus: usize) -> Result<Option<HyperQueue>> {
        let (directory, chosen) = (scratch()?, std::env::var("HQ"));
        let env = vec![
            ("HQ", chosen.clone().unwrap_or("hq".to_owned())),
            ("HQ_SERVER_DIR", scratch()?.display().to_string()),
        ];
        let shell = Shell { directory, env, uid: None };
        let version = match shell.run(r#""$HQ" --version"#) {
            Ok(text) => text.trim_start_matches("hyperqueue ").to_owned(),
            Err(error) if chosen.is_ok() => return Err(error),
            Err(_) => return Ok(None),
        };
        let mut queue = HyperQueue { shell, version, daemons: Vec::new() };
        queue.spawn("server start --host=127.0.0.1")?;
        eventually("HyperQueue's server answers", || queue.shell.run(r#""$HQ" server info"#).is_ok())?;
        queue.spawn(&format!("worker start --cpus={n_cpus}"))?;
        queue.shell.run(r#"timeout 60 "$HQ" worker wait 1"#)?;
        Ok(Some(queue))
    }

    fn spawn(&mut self, arguments: &str) -> Result<()> {
        let mut command = self.shell.command(&format!(r#"exec "$HQ" {arguments}"#));
        self.daemons.push(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        Ok(())
    }
}

impl Drop for HyperQueue {
    fn drop(&mut self) {
        for daemon in self.daemons.iter_mut().rev() {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
}
