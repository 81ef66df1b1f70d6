//! The clusters of benchmarks, and what they ask of the leader.

use std::io;
use std::net::SocketAddr;
use std::time::Instant;

use mesos_detector::Masters;
use mesos_testkit::{Cluster, ClusterBuilder, Daemon, Role};
use serde_json::Value;

use crate::host::{binary, eventually, scratch};
use crate::http::{get_json, request};

/// Describes an open cluster in a scratch directory, whose daemons log only errors. Emulated agents and the clients here
/// cannot sign in.
///
/// # Errors
///
/// Fails if the binary has not been built.
pub fn cluster() -> io::Result<ClusterBuilder> {
    binary()?;
    let (dir, quiet) = (tempfile::tempdir_in(scratch()?)?, ["--logging_level=ERROR"]);
    Ok(Cluster::builder().open().dir(dir).master_flags(&quiet).agent_flags(&quiet))
}

/// Starts `n` masters with `flags`, without an agent, and waits until the standbys have caught up.
pub fn start(n: usize, flags: &[&str]) -> io::Result<Cluster> {
    let mut cluster = cluster()?.masters(n).dedicated_masters().master_flags(flags).start();
    heal(&mut cluster)?;
    Ok(cluster)
}

/// Starts any master that is not running. Waits until the standbys have caught up with the leader's log.
pub fn heal(cluster: &mut Cluster) -> io::Result<()> {
    for n in 0..cluster.masters.len() {
        if !cluster.masters[n].is_running() {
            cluster.start_master(n);
        }
    }
    let members =
        || cluster.json(cluster.leader(), "/masters")["masters"].as_array().cloned().unwrap_or_default();
    let mut last = None;
    eventually("the leader lists its log", || {
        last = members().iter().filter_map(|it| it["matched"].as_u64()).max();
        last.is_some()
    })?;
    let has_caught_up = |it: &&Value| {
        let runs = it["leader"] == true || it["heard_ms_ago"].as_u64().is_some_and(|ms| ms < 500);
        runs && it["matched"].as_u64() >= last
    };
    eventually("the standbys have caught up", || {
        members().iter().filter(has_caught_up).count() == cluster.masters.len()
    })
}

/// Waits for a leader, and returns its process.
pub fn leader(cluster: &Cluster) -> &Daemon {
    &cluster.masters[cluster.leader()]
}

/// Waits for a leader, and returns its address.
pub fn leader_address(cluster: &Cluster) -> SocketAddr {
    cluster.machines[cluster.leader()].address(Role::Master)
}

/// Returns the master list for agents and drivers.
pub fn list(cluster: &Cluster) -> Masters {
    let machines = &cluster.machines[..cluster.masters.len()];
    Masters::Listed(machines.iter().map(|machine| machine.address(Role::Master).into()).collect())
}

/// Returns the value of one of the leader's metrics.
pub fn metric(cluster: &Cluster, name: &str) -> Option<f64> {
    cluster.json(cluster.find_leader()?, "/metrics/snapshot")[name].as_f64()
}

/// Returns how many rows of one of the leader's views, such as `agents`, match `filter`.
pub fn count(cluster: &Cluster, list: &str, filter: &str) -> Option<usize> {
    cluster.get(&format!("/views/{list}?rows=1&filter={filter}"))["matching"].as_u64().map(|n| n as usize)
}

/// Kills the leader, and returns the time just before the kill.
pub fn kill_leader(cluster: &mut Cluster) -> Instant {
    let (leader, start) = (cluster.leader(), Instant::now());
    cluster.masters[leader].kill();
    start
}

/// Transfers leadership to the next master, and returns the time at which the transfer started.
pub fn transfer(cluster: &Cluster) -> io::Result<Instant> {
    let leader = cluster.leader();
    let [from, to] =
        [leader, (leader + 1) % cluster.masters.len()].map(|n| cluster.machines[n].address(Role::Master));
    let start = Instant::now();
    request(from, "POST", &format!("/masters/transfer?master={to}"), &Value::Null)?;
    eventually("the next master leads", || get_json(to, "/weights").is_ok())?;
    Ok(start)
}
