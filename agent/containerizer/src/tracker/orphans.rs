//! Kills orphans at agent startup: processes that a previous agent in the same `work_dir` left running and
//! that the new agent does not recover.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mesos_checkpoint::{CheckpointError, FORKED_PID, Layout, SENTINEL, Write};

use mesos_process_tree::Stat;

/// How long to wait for killed processes to exit. A process that takes longer is blocked in the kernel and
/// runs no more user code.
const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(5);
/// The file, next to the pid file, that holds the process's start time.
const STARTED: &str = "forked.started";

/// Kills the orphans, blocks until they are gone, and returns their count. Containers whose sandbox is in
/// `kept` keep running. No other agent may use the `work_dir` meanwhile.
///
/// The runs in `recovered` get no sentinel, because their last status updates may still be unacknowledged.
/// `in_image` is the sandbox's path inside containers with an image.
#[expect(clippy::disallowed_methods, reason = "it runs before there is an actor")]
pub fn kill_all(
    layout: &Layout,
    in_image: &Path,
    boot_id: &str,
    kept: &BTreeSet<PathBuf>,
    recovered: &BTreeSet<PathBuf>,
) -> usize {
    let mut runs = unfinished_runs(layout);
    // `meta` mirrors the directory structure of `work_dir`.
    let sandbox = |run: &Path| run.strip_prefix(layout.meta()).map(|run| layout.work_dir().join(run));
    runs.retain(|run| sandbox(run).is_ok_and(|sandbox| !kept.contains(&sandbox)));
    let same_boot = fs::read_to_string(layout.boot_id()).is_ok_and(|then| then == boot_id);
    let named: Vec<u32> =
        runs.iter().filter(|_| same_boot).filter_map(|run| forked(&run.join(FORKED_PID))).collect();
    let deadline = Instant::now() + TIMEOUT;
    let mut killed = BTreeSet::new();
    loop {
        let left = named
            .iter()
            .copied()
            .chain(in_sandboxes_of(layout, in_image, kept))
            .chain(killed.iter().copied());
        let left: BTreeSet<u32> = left.filter(|pid| is_alive(*pid)).collect();
        if left.is_empty() || Instant::now() > deadline {
            if !left.is_empty() {
                tracing::error!(?left, "processes of an earlier agent survived SIGKILL");
            }
            break;
        }
        for pid in left {
            killed.extend(mesos_process_tree::kill_any_tree(pid));
        }
        std::thread::sleep(PAUSE);
    }
    for run in runs.iter().filter(|run| !recovered.contains(*run)) {
        if let Err(error) = Write::marker(run.join(SENTINEL)).perform() {
            tracing::warn!(%error, "could not mark a container of an earlier agent as terminated; the next start checks it again");
        }
    }
    killed.len()
}

/// Returns whether containers of an Apache Mesos agent are running in this `work_dir`. That agent checkpoints
/// pids without start times.
pub fn has_apache_containers(layout: &Layout, boot_id: &str) -> bool {
    let is_inside = |pid: u32| sandbox_of(pid).is_some_and(|sandbox| sandbox.starts_with(layout.work_dir()));
    let runs = |run: &PathBuf| {
        let file = run.join(FORKED_PID);
        let pid = fs::read_to_string(&file).ok().and_then(|pid| pid.trim().parse().ok());
        let pid = pid.filter(|_| !file.with_file_name(STARTED).exists());
        pid.is_some_and(|pid| {
            is_inside(pid) || mesos_process_tree::descendants(pid).into_iter().any(is_inside)
        })
    };
    let same_boot = fs::read_to_string(layout.boot_id()).is_ok_and(|then| then.trim() == boot_id);
    same_boot && unfinished_runs(layout).iter().any(runs)
}

fn is_alive(pid: u32) -> bool {
    Stat::of(pid).is_some_and(|stat| stat.state != 'Z')
}

/// The checkpoint directories of containers without a sentinel, which may still run.
fn unfinished_runs(layout: &Layout) -> Vec<PathBuf> {
    let directories = |path: PathBuf| {
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        // Skip the `latest` symlink.
        entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
    };
    let agents: Vec<PathBuf> = directories(layout.meta().join("slaves")).collect();
    let mut runs = ["frameworks", "executors", "runs"].into_iter().fold(agents, |above, part| {
        above.into_iter().flat_map(|directory| directories(directory.join(part))).collect()
    });
    // Standalone containers.
    runs.extend(directories(layout.meta().join("containers")));
    runs.retain(|run| !run.join(SENTINEL).exists());
    runs
}

/// Reads the pid of a container's first process from its pid file. Returns `None` if the process has exited.
/// Pid reuse is detected by comparing the start time, in clock ticks since boot because the wall clock can be
/// changed.
pub fn forked(file: &Path) -> Option<u32> {
    let pid = fs::read_to_string(file).ok()?.trim().parse().ok()?;
    let started: u64 = fs::read_to_string(file.with_file_name(STARTED)).ok()?.parse().ok()?;
    let stat = Stat::of(pid)?;
    (stat.started_ticks == started && stat.state != 'Z').then_some(pid)
}

/// Checkpoints the pid and start time of a container's first process for [`forked`].
pub(crate) fn checkpoint_pid(file: &Path, pid: u32) -> Result<(), CheckpointError> {
    let started = Stat::of(pid).map_or(0, |stat| stat.started_ticks);
    Write::text(file.with_file_name(STARTED), started.to_string()).perform()?;
    Write::text(file.to_owned(), pid.to_string()).perform()
}

/// Returns the sandbox in a process's `MESOS_DIRECTORY`.
fn sandbox_of(pid: u32) -> Option<PathBuf> {
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let mut variables = environment.split(|byte| *byte == 0);
    let sandbox = variables.find_map(|variable| variable.strip_prefix(b"MESOS_DIRECTORY="))?;
    Some(OsStr::from_bytes(sandbox).into())
}

/// Kills the processes whose sandbox is under this directory.
pub fn kill_below(directory: &Path) {
    let is_below = |pid: &u32| sandbox_of(*pid).is_some_and(|sandbox| sandbox.starts_with(directory));
    for pid in mesos_process_tree::all().into_iter().filter(is_below) {
        mesos_process_tree::kill_any_tree(pid);
    }
}

/// Returns the processes whose `MESOS_DIRECTORY` is a sandbox in this `work_dir` that is not in `kept`.
fn in_sandboxes_of(layout: &Layout, in_image: &Path, kept: &BTreeSet<PathBuf>) -> Vec<u32> {
    let sandboxes = ["slaves", "containers"].map(|part| layout.work_dir().join(part));
    // Compare inodes, because in another mount namespace the same path may be a different directory.
    let sees = |pid: u32, ours: &Path, theirs: &Path| {
        let place = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
        let theirs = Path::new(&format!("/proc/{pid}/root")).join(theirs.strip_prefix("/").unwrap_or(theirs));
        place(ours).is_some_and(|ours| place(&theirs) == Some(ours))
    };
    let is_left = |pid: u32, sandbox: PathBuf| {
        sandboxes.iter().any(|all| sandbox.starts_with(all))
            && !kept.contains(&sandbox)
            && (sees(pid, layout.work_dir(), layout.work_dir()) || sees(pid, &sandbox, in_image))
    };
    let own = std::process::id();
    let mut found = mesos_process_tree::all();
    found.retain(|&pid| {
        sandbox_of(pid).is_some_and(|sandbox| is_left(pid, sandbox))
            && pid != own
            && !mesos_process_tree::descendants(pid).contains(&own)
    });
    found
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::Child;

    use mesos_testkit::eventually;

    use super::*;
    use crate::tracker::process_tree;

    fn sleeper(directory: &str) -> Child {
        let (mut command, go) = process_tree::in_own_session("exec sleep 1000");
        let child = command.env("MESOS_DIRECTORY", directory).spawn().unwrap();
        // Otherwise another test in this process may kill it as an orphan.
        process_tree::mark(child.id()).unwrap();
        writeln!(&go).unwrap();
        // Its environment reads as empty during each `exec`, so wait until the last one is over.
        let name = || fs::read_to_string(format!("/proc/{}/comm", child.id())).unwrap();
        eventually(TIMEOUT, "the child runs `sleep`", || {
            name() == "sleep\n" && sandbox_of(child.id()).is_some()
        });
        child
    }

    #[test]
    fn containers_of_apache_are_recognized() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path());
        let run = layout.agent_meta(&"S0".into()).join("frameworks/F/executors/e/runs/c");
        let mut child = sleeper(&format!("{}/slaves/S0/frameworks/F", directory.path().display()));
        Write::text(layout.boot_id(), "boot\n").perform().unwrap();
        Write::text(run.join(FORKED_PID), child.id().to_string()).perform().unwrap();
        assert!(has_apache_containers(&layout, "boot"));
        assert!(!has_apache_containers(&layout, "another"));
        checkpoint_pid(&run.join(FORKED_PID), child.id()).unwrap();
        assert!(!has_apache_containers(&layout, "boot"), "an agent of ours has started it");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn processes_of_an_earlier_agent_are_killed_but_none_that_reuses_a_pid() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path());
        let run = |id: &str| layout.agent_meta(&"S0".into()).join("frameworks/F/executors/e/runs").join(id);
        let note = |id: &str, child: &Child| {
            checkpoint_pid(&run(id).join(FORKED_PID), child.id()).unwrap();
        };
        Write::text(layout.boot_id(), "boot").perform().unwrap();
        let mut named = sleeper("");
        note("named", &named);
        let mut over = sleeper("");
        note("over", &over);
        Write::marker(run("over").join(SENTINEL)).perform().unwrap();
        let mut reused = sleeper("");
        note("reused", &reused);
        fs::write(run("reused").join("pids").join(STARTED), "1").unwrap();
        let mut inside = sleeper(&format!("{}/slaves/S0/frameworks/G", directory.path().display()));
        let mut elsewhere = sleeper("/w/slaves/S0/frameworks/G");

        let mut taken_over = sleeper(&format!("{}/slaves/S0/kept", directory.path().display()));
        let kept = BTreeSet::from([directory.path().join("slaves/S0/kept")]);

        assert_eq!(kill_all(&layout, Path::new("/mnt"), "boot", &kept, &BTreeSet::new()), 2);
        for ended in [&mut named, &mut inside] {
            assert!(!ended.wait().unwrap().success());
        }
        for others in [&mut over, &mut reused, &mut elsewhere, &mut taken_over] {
            assert!(others.try_wait().unwrap().is_none(), "it does not belong to the agent");
            others.kill().unwrap();
            others.wait().unwrap();
        }
        assert!(unfinished_runs(&layout).is_empty(), "every container has a sentinel");
        assert_eq!(kill_all(&layout, Path::new("/mnt"), "boot", &kept, &BTreeSet::new()), 0);
    }
}
