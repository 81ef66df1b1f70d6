//! The faults that fill disks and memory, and damage files. Each is repaired as its runbook says.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use mesos_testkit::Role;
use rand::RngExt;
use rand::seq::IteratorRandom;
use serde_json::{Value, json};

use super::client::{MASTERS, apply, cli_succeeds, wait_for, wait_until_quiet};
use super::faults::{Length, Nemesis, Report};
use super::machines::{WORKER, erase_master};
use super::{SeededRng, log};

/// What the processes of a machine may allocate while its memory is filled.
const MEMORY_BYTES: u64 = 500 << 20;

/// Keys may differ during a rotation, so they are reported later than other problems.
const KEYS_DELAY: Duration = Duration::from_secs(10);

/// Truncates the file, or inverts one of its bytes. Spares the preallocated zeroes at its end, where damage has no effect.
fn damage(file: &Path, rng: &mut SeededRng) {
    let mut bytes = fs::read(file).expect("the file exists");
    let at = rng.random_range(0..=bytes.iter().rposition(|it| *it != 0).unwrap_or_default());
    let is_truncated = rng.random() || bytes.is_empty();
    log(format!("  {} byte {at} of {}", if is_truncated { "cut at" } else { "wrong" }, file.display()));
    if is_truncated {
        bytes.truncate(at)
    } else {
        bytes[at] ^= 0xff
    }
    fs::write(file, bytes).expect("written");
}

/// Returns the files below `dir` that have data.
fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).expect("a directory").map(|it| it.expect("an entry").path());
    let all = paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] });
    all.filter(|path| fs::read(path).is_ok_and(|it| it.iter().any(|byte| *byte != 0))).collect()
}

impl Nemesis<'_> {
    pub(super) fn fill_disk(&mut self, n: usize, length: Length) {
        let role = if n != WORKER && self.rng.random() { Role::Master } else { Role::Agent };
        let (machine, of_inodes) = (&self.cluster.machines[n], self.rng.random());
        log(format!("  of the {}, {}", role.name(), if of_inodes { "inodes" } else { "bytes" }));
        let ballast = machine.dir.join(role.name()).join("ballast");
        let report = match role {
            Role::Master => Report::problem(&["the disk of master"]),
            Role::Agent => Report::problem(&[if of_inodes { "inode" } else { "disk" }, &machine.hostname]),
        };
        fs::create_dir(&ballast).expect("a directory");
        let mut files = (0_u64..).map(|n| ballast.join(n.to_string()));
        let mut fill = || {
            for mut file in files.by_ref().map_while(|path| File::create(path).ok()) {
                if !of_inodes && std::io::copy(&mut std::io::repeat(0), &mut file).is_err() {
                    break;
                }
            }
        };
        fill();
        let healthy_masters = self.healthy_masters.clone();
        self.hold_until(length, || {
            // Takes what the garbage collector has freed.
            fill();
            report.check(&healthy_masters)
        });
        fs::remove_dir_all(&ballast).expect("removed");
    }

    /// The machine's memory is a cgroup for this while, so that the host keeps its own.
    pub(super) fn fill_memory(&mut self, n: usize) {
        wait_until_quiet();
        let (root, limit) = match Path::new("/sys/fs/cgroup/memory").exists() {
            true => (Path::new("/sys/fs/cgroup/memory"), "memory.limit_in_bytes"),
            false => (Path::new("/sys/fs/cgroup"), "memory.max"),
        };
        let machine = &self.cluster.machines[n];
        let cgroup = root.join(format!("nemesis-{}", machine.pid()));
        fs::create_dir(&cgroup)
            .and_then(|()| fs::write(cgroup.join(limit), MEMORY_BYTES.to_string()))
            .expect("a cgroup");
        // A process may have exited meanwhile.
        let enter = |cgroup: &Path, pid: &str| drop(fs::write(cgroup.join("cgroup.procs"), pid));
        machine.processes().keys().for_each(|pid| enter(&cgroup, &pid.to_string()));
        // The limit protects the host if the task escapes the cgroup.
        let cmd = format!("ulimit -v {}; exec tail /dev/zero", MEMORY_BYTES * 2 / 1024);
        let hog = json!({ "id": "hog", "cmd": cmd, "cpus": 0.1, "mem": 32, "constraints": [["hostname", "IS", machine.hostname]] });
        apply("POST", "/services/v2/apps", &hog);
        self.hold(Length::UntilReported, &Report::problem(&["/hog", "kill"]));
        apply("DELETE", "/services/v2/apps/hog?force=true", &Value::Null);
        wait_for("the cgroup is removed", || {
            wait_until_quiet();
            fs::read_to_string(cgroup.join("cgroup.procs"))?.lines().for_each(|pid| enter(root, pid));
            Ok(fs::remove_dir(&cgroup)?)
        });
    }

    /// The master either refuses to start, or works. The clients would notice if it had forgotten a write.
    pub(super) fn damage_registry(&mut self, n: usize) {
        wait_until_quiet();
        self.cluster.masters[n].kill();
        let file =
            files(&self.cluster.machines[n].dir.join("master/registry")).into_iter().choose(&mut self.rng);
        damage(&file.expect("a registry has files"), &mut self.rng);
        self.cluster.start_master(n);
        let has_refused = wait_for("the master starts or refuses to", || {
            let has_exited = !self.cluster.masters[n].is_running();
            ensure!(
                has_exited || self.cluster.json(n, "/registrar(1)/registry").is_object(),
                "it is starting"
            );
            Ok(has_exited)
        });
        if has_refused {
            self.hold(Length::UntilReported, &Report::problem(&["master", MASTERS[n]]));
            erase_master(&self.cluster.machines[n]);
            self.cluster.start_master(n);
            cli_succeeds(&["admin", "masters", "add", MASTERS[n]]);
        }
    }

    /// The agent either refuses to start, or works. The databases would notice if it had forgotten a task.
    pub(super) fn damage_task_log(&mut self, n: usize) {
        wait_until_quiet();
        self.cluster.agents[n].kill();
        let machine = &self.cluster.machines[n];
        let (joined, report) =
            (machine.keys(Role::Agent).join("joined"), Report::problem(&["agent", &machine.hostname]));
        damage(&machine.dir.join("agent/meta/tasks.log"), &mut self.rng);
        let registered_at = || fs::metadata(&joined).and_then(|it| it.modified()).ok();
        let before = registered_at();
        self.cluster.start_agent(n);
        let has_refused = wait_for("the agent registers or refuses to", || {
            let has_exited = !self.cluster.agents[n].is_running();
            ensure!(has_exited || registered_at() != before, "it is starting");
            Ok(has_exited)
        });
        if has_refused {
            self.hold(Length::UntilReported, &report);
            self.cluster.machines[n].env.push(("MESOS_STRICT".to_owned(), "false".to_owned()));
            self.cluster.start_agent(n);
            self.cluster.machines[n].env.pop();
            wait_for("the agent registers", || {
                registered_at().filter(|it| Some(*it) != before).ok_or(anyhow::anyhow!("not yet"))
            });
        }
    }

    pub(super) fn damage_key(&mut self, n: usize, length: Length) {
        wait_until_quiet();
        let file = self.cluster.machines[n].keys(Role::Master).join("token.key");
        let key = fs::read(&file).expect("a key");
        damage(&file, &mut self.rng);
        self.report_within += KEYS_DELAY;
        self.hold(length, &Report::problem(&["the keys of master"]));
        self.report_within -= KEYS_DELAY;
        fs::write(&file, key).expect("written");
    }
}
