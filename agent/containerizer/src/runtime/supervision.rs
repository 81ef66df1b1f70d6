//! The containerizer's use of its supervisor.
//!
//! The agent has no pid files, and learns of containers from the supervisor alone.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use libprocess::{Future, Promise};
use mesos_checkpoint::Layout;
use mesos_supervisor::{Client, Exit, Watcher};

/// What the supervisor reports about one container. Both futures are abandoned if the supervisor dies.
pub(crate) struct Events {
    /// Resolves when the program has been executed. Abandoned if the container exits first.
    pub(crate) running: Future<()>,
    /// Resolves when nothing is left of the container, and its output is in its files.
    pub(crate) exited: Future<Exit>,
}

impl Events {
    pub(crate) fn new() -> (Watcher, Events) {
        let ((has_run, running), (has_exited, exited)) = (Promise::new(), Promise::new());
        let watcher = Watcher {
            running: Box::new(move || has_run.set(())),
            exited: Box::new(move |exit| has_exited.set(exit)),
        };
        (watcher, Events { running, exited })
    }
}

/// The name of a container whose processes are blocked in the kernel, and so outlast SIGKILL.
#[derive(Debug, thiserror::Error)]
#[error(
    "the container {0} of an earlier agent has not exited after SIGKILL. Look for a process in the state D with `ps ax`, \
     and start the agent again when it is gone"
)]
pub struct Unkillable(String);

/// Kills and acknowledges the supervisor's containers that `is_known` rejects by name. Blocks until they are gone, and
/// returns the number of their processes.
///
/// # Errors
///
/// Returns [`Unkillable`] for the first container that has not exited in time.
pub fn kill_unknown(supervisor: &Client, is_known: impl Fn(&str) -> bool) -> Result<usize, Unkillable> {
    let mut unknown = supervisor.states();
    unknown.retain(|name, _| !is_known(name));
    let n_processes = unknown.keys().map(|name| supervisor.processes(name).len()).sum();
    unknown.keys().for_each(|name| supervisor.kill(name));
    for name in unknown.into_keys() {
        if !supervisor.kill_and_wait(&name) {
            return Err(Unkillable(name));
        }
        supervisor.acknowledge(&name);
    }
    Ok(n_processes)
}

/// Returns whether containers of an Apache Mesos agent are running in this `work_dir`. Only that agent writes pid files.
pub fn has_apache_containers(layout: &Layout, boot_id: &str) -> bool {
    let is_inside = |pid: u32| sandbox_of(pid).is_some_and(|sandbox| sandbox.starts_with(layout.work_dir()));
    let runs = |run: PathBuf| {
        let pid = fs::read_to_string(run.join("pids/forked.pid")).ok().and_then(|it| it.trim().parse().ok());
        pid.is_some_and(|pid| {
            is_inside(pid) || mesos_process_tree::descendants(pid).into_iter().any(is_inside)
        })
    };
    let directories = |path: PathBuf| {
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        // Skip the `latest` symlink.
        entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
    };
    let all_runs = || {
        ["slaves", "frameworks", "executors", "runs"].into_iter().fold(vec![layout.meta()], |above, part| {
            above.into_iter().flat_map(|directory| directories(directory.join(part))).collect()
        })
    };
    let same_boot = fs::read_to_string(layout.boot_id()).is_ok_and(|then| then.trim() == boot_id);
    same_boot && all_runs().into_iter().any(runs)
}

/// Returns the sandbox in a process's `MESOS_DIRECTORY`.
fn sandbox_of(pid: u32) -> Option<PathBuf> {
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let mut variables = environment.split(|byte| *byte == 0);
    let sandbox = variables.find_map(|variable| variable.strip_prefix(b"MESOS_DIRECTORY="))?;
    Some(OsStr::from_bytes(sandbox).into())
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::{Child, Command};

    use mesos_checkpoint::Write;
    use mesos_testkit::{SOON, eventually};

    use super::*;

    fn sleeper(sandbox: &Path) -> Child {
        let child = Command::new("sleep").arg("1000").env("MESOS_DIRECTORY", sandbox).spawn().unwrap();
        // Its environment reads as empty during the `exec`.
        eventually(SOON, "the child runs `sleep`", || sandbox_of(child.id()).is_some());
        child
    }

    #[test]
    fn containers_of_apache_are_recognized() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path());
        let run = layout.agent_meta(&"S0".into()).join("frameworks/F/executors/e/runs/c");
        let mut child = sleeper(&directory.path().join("slaves/S0/frameworks/F"));
        Write::text(layout.boot_id(), "boot\n").perform().unwrap();
        assert!(!has_apache_containers(&layout, "boot"), "an agent of ours has started it");
        Write::text(run.join("pids/forked.pid"), child.id().to_string()).perform().unwrap();
        assert!(has_apache_containers(&layout, "boot"));
        assert!(!has_apache_containers(&layout, "another"));
        child.kill().unwrap();
        child.wait().unwrap();
    }
}
