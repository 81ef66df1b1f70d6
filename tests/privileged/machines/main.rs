//! Clusters on networks of machines: partitions, stalls, NAT, reboots and full disks. `./run` runs them.
#![allow(clippy::disallowed_methods, reason = "faults take real time")]

mod actors;
mod addresses;
mod failover;
mod ingress;
mod jobs;
mod leases;
mod nemesis;
mod peers;
mod routes;
mod soak;
mod stack;
mod stalls;
mod teams;
mod tour;
mod trials;
mod upgrade;

use std::path::{Path, PathBuf};
use std::time::Duration;

/// Many clusters start at once, and other tests may keep the host busy.
const TIMEOUT: Duration = Duration::from_secs(240);

/// Polls slowly enough to leave the CPUs to the clusters.
#[track_caller]
fn until(what: &str, mut is_true: impl FnMut() -> bool) {
    mesos_testkit::eventually(TIMEOUT, what, || {
        let holds = is_true();
        if !holds {
            std::thread::sleep(Duration::from_millis(200));
        }
        holds
    });
}

/// Returns the absolute path of a file in `tests`.
fn in_tests(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests").join(path)
}

/// Returns no lines if the file does not exist.
fn lines(file: impl AsRef<Path>) -> Vec<String> {
    std::fs::read_to_string(file).unwrap_or_default().lines().map(str::to_owned).collect()
}
