//! The client of the batch queue: submits single jobs and gangs of two nodes.
//!
//! Each attempt draws a token, which all its nodes append to the job's trace five times per second. If a token returns after
//! another token, two attempts have run at once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use mesos_testkit::{Cluster, binary, capture};
use rand::RngExt;

use super::SeededRng;
use super::client::{cli_succeeds, signed_in, wait_for};
use super::workload::Client;
use crate::lines;

/// The first jobs run until the final check, so that every fault hits some job.
const N_LONG_JOBS: usize = 4;
/// `$1` is the trace, and `$2` the number of lines for each node.
const SCRIPT: &str = r#"read token < /proc/sys/kernel/random/uuid
exec ./mesos slurm srun sh -c "for n in \$(seq $2); do echo $token >> $1; [ -e hurry ] && break; sleep 0.2; done""#;

pub(super) struct BatchJobs {
    dir: PathBuf,
    n_submitted: usize,
    /// The name of each acknowledged job, by ID.
    acknowledged: BTreeMap<u64, String>,
}

impl BatchJobs {
    pub(super) fn new(parent: &Path) -> BatchJobs {
        let dir = parent.join("queue");
        fs::create_dir(&dir).expect("a directory");
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o777)).expect("our own directory");
        // Jobs run as `nobody`, who may have no access to the build directory.
        let (binary, link) = (binary(), dir.join("mesos"));
        fs::hard_link(&binary, &link).or_else(|_| fs::copy(&binary, &link).map(drop)).expect("a copy");
        fs::write(dir.join("script"), SCRIPT).expect("written");
        BatchJobs { dir, n_submitted: 0, acknowledged: BTreeMap::new() }
    }

    /// Returns the number of attempts.
    fn check_trace(&self, name: &str) -> usize {
        let mut tokens = lines(self.dir.join(name));
        tokens.dedup();
        assert_eq!(BTreeSet::from_iter(&tokens).len(), tokens.len(), "{name} ran twice at once");
        tokens.len()
    }
}

impl Client for BatchJobs {
    fn step(&mut self, rng: &mut SeededRng) {
        let (name, n_nodes) = (format!("job{}", self.n_submitted), 1 + self.n_submitted % 2);
        let n_lines = if self.n_submitted < N_LONG_JOBS { 100_000 } else { rng.random_range(1..15) };
        self.n_submitted += 1;
        // `srun` can fail before the queue learns that a node is lost.
        let arguments = format!(
            "submit --detach --name={name} --nodes={n_nodes} --cpus=0.1 --retries=20 --at-most-once --chdir={} -- sh script {name} {n_lines}",
            self.dir.display()
        );
        // A request to a leader that loses power takes a minute to fail, and would delay the next fault.
        let mut submit = signed_in("timeout".as_ref());
        submit.args(["--foreground", "--signal=KILL", "10"]).arg(binary());
        let output = capture(submit.args(arguments.split(' ')).current_dir(&self.dir));
        if output.code == Some(0) {
            let id = output.stdout.trim().parse().expect("a job ID");
            assert_eq!(self.acknowledged.insert(id, name), None, "two jobs have the ID {id}");
        }
    }

    fn check(&self, _: &Cluster) -> String {
        assert!(!self.acknowledged.is_empty(), "queue: no submission succeeded");
        fs::write(self.dir.join("hurry"), "").expect("written");
        let ids = Vec::from_iter(self.acknowledged.keys().map(u64::to_string)).join(",");
        let expected: String =
            self.acknowledged.iter().map(|(id, name)| format!("{id}|{name}|COMPLETED\n")).collect();
        wait_for("every acknowledged job completes", || {
            let rows = cli_succeeds(&["slurm", "sacct", "-anPX", "-j", &ids, "-o", "JobID,JobName,State"]);
            ensure!(rows == expected, "of {ids}, the queue has:\n{rows}");
            Ok(())
        });
        let attempts = Vec::from_iter(self.acknowledged.values().map(|name| self.check_trace(name)));
        assert!(!attempts.contains(&0), "a job has completed without running: {attempts:?}");
        format!("{} attempts of {} batch jobs", attempts.iter().sum::<usize>(), attempts.len())
    }
}
