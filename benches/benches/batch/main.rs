//! `cargo bench --workspace --bench batch [-- jobs | mpi | array | files | backlog | utilization]`: the batch queue. Needs the release binary: run
//! `cargo build --release` first. A full run needs root. The first four parts run as a member of a cluster from `mesos init`.
//!
//! - `jobs`: `srun true`, and 1,000 separate jobs. The same commands run on Slurm, which needs root and Debian's `slurmctld`,
//!   `slurmd` and `munge`.
//! - `mpi`: `srun` of a program that only starts and ends MPI, on Slurm too. Needs Debian's `libmpich-dev` and `libopenmpi-dev`.
//! - `array`: an array with a copy and a result for each task, beside `xargs -P` and HyperQueue: `$HQ`, or `hq` on `PATH`.
//! - `files`: shipping, fetching, `mesos cp` and `mesos logs` over a link with a delay, beside one stream and rsync. Needs root.
//! - `backlog`: `squeue -j` and a failover, while a million array tasks and 50,000 jobs wait. As root, it also
//!   times another user's commands while these jobs are submitted, listed and cancelled.
//! - `utilization`: a simulated mix of small jobs and gangs, beside first come, first served. Writes `queue.svg` next to
//!   the binary.

mod array;
mod backlog;
mod files;
mod jobs;

use std::os::unix::fs::PermissionsExt;

use mesos_api::resources::Resources;
use mesos_benches::host::scratch;
use mesos_benches::shell::Shell;
use mesos_benches::{Result, host, is_full, masters, note, peers, print_load, runs};
use mesos_simulate::queue::{self, Nodes, Policy};
use mesos_testkit::Cluster;

fn main() {
    host::run(|| {
        print_load();
        if is_full() {
            // Peers listen on all interfaces.
            peers::leave_host_network().map_err(|error| format!("the bench `batch` needs root: {error}"))?;
        }
        let parts = [
            ("jobs", jobs::bench as fn() -> _),
            ("mpi", jobs::mpi),
            ("array", array::bench),
            ("files", files::bench),
            ("backlog", backlog::bench),
            ("utilization", utilization),
        ];
        parts.into_iter().filter(|(name, _)| runs(name)).try_for_each(|(_, part)| part())
    })
}

/// Starts masters and one agent. Returns them with a shell that has our Slurm commands.
fn start(n_masters: usize, cpus: u32) -> Result<(Cluster, Shell)> {
    let (mut cluster, directory, links) = (masters::start(n_masters, &[])?, scratch()?, scratch()?);
    cluster.machines[0].agent_flags.set(&[&format!("--resources=cpus:{cpus};mem:{}", 1024 * cpus)]);
    cluster.start_agent(0);
    cluster.wait_for_agents(1);
    // The build directory may be closed to other users.
    let (binary, link) = (host::binary()?, links.join("mesos"));
    std::fs::hard_link(&binary, &link).or_else(|_| std::fs::copy(&binary, &link).map(drop))?;
    for path in [&directory, &links] {
        std::fs::set_permissions(path, PermissionsExt::from_mode(0o755))?;
    }
    let path = format!("{}:/usr/bin:/bin", links.display());
    let shell =
        Shell { directory, uid: None, env: vec![("PATH", path), ("MESOS_MASTER", cluster.address())] };
    shell.run(&format!("mesos slurm install '{}'", links.display()))?;
    Ok((cluster, shell))
}

fn utilization() -> Result<()> {
    let nodes =
        Nodes { count: 16, resources: Resources::parse("cpus:16;mem:65536", "*")?.scalar_quantities() };
    let jobs = queue::mixed_workload(if is_full() { 2_000 } else { 20 }, &nodes, 1);
    let replays = Policy::ALL.map(|policy| queue::replay(&jobs, &nodes, policy));
    for replay in &replays {
        note(&format!("{}: utilization", replay.policy.name()), 100.0 * replay.utilization(), "%");
        note("  mean wait", mesos_simulate::mean(&replay.waits(1)) / 3600.0, "h");
    }
    let path = host::binary()?.with_file_name("queue.svg");
    std::fs::write(&path, queue::plot("Small jobs and gangs on 16 nodes", &replays)?)?;
    println!("drawn: {}", path.display());
    Ok(())
}
