//! `cargo bench --workspace --bench batch [-- jobs | mpi | array | files | backlog | utilization]`: the batch queue. Needs the release binary: run
//! `cargo build --release` first.
//!
//! - `jobs`: `srun true`, and 1,000 separate jobs. The same commands run on Slurm, which needs root and Debian's `slurmctld`,
//!   `slurmd` and `munge`.
//! - `mpi`: `srun` of a program that only starts and ends MPI, on Slurm too. Needs Debian's `libmpich-dev` and `libopenmpi-dev`.
//! - `array`: 100,000 array tasks, beside `xargs -P` and HyperQueue from PyPI.
//! - `files`: shipping, fetching, `mesos cp` and `mesos logs` over a link with a delay, beside one stream and rsync. Needs root.
//! - `backlog`: `squeue -j` and a failover, while a million array tasks and 50,000 jobs wait. As root, it also
//!   times another user's commands while these jobs are submitted, listed and cancelled.
//! - `utilization`: a simulated mix of small jobs and gangs, beside first come, first served. Writes `queue.svg` next to
//!   the binary.

mod array;
mod backlog;
mod files;
mod link;
mod mpi;

use std::os::unix::fs::PermissionsExt;

use mesos_api::resources::Resources;
use mesos_benches::host::scratch;
use mesos_benches::shell::Shell;
use mesos_benches::slurm::Slurm;
use mesos_benches::{Result, Target, host, is_full, masters, note, print_load, row, runs, sized};
use mesos_simulate::queue::{self, Nodes, Policy};
use mesos_testkit::Cluster;

/// The number of separate jobs, and the CPUs that the node declares for them. Even when tuned, Slurm refills a freed CPU only
/// about once per second, so a node with fewer CPUs would measure that interval.
const N_JOBS: u32 = 1000;

fn main() {
    host::run(|| {
        print_load();
        let parts = [
            ("jobs", jobs as fn() -> _),
            ("mpi", mpi::bench),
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

/// Returns the milliseconds of `srun true`, and the seconds from the first of 1,000 submissions to the last end.
fn measure_jobs(name: &str, shell: &Shell) -> Result<(f64, f64)> {
    let (srun, n) = (shell.latency("srun true")?, sized(N_JOBS as usize));
    let all = shell.time(&format!(
        r#"for i in $(seq {n}); do sbatch -Q -J many -o /dev/null --wrap true; done
        while [ -n "$(squeue -h -o %i)" ]; do sleep 0.1; done"#
    ))? / 1e3;
    assert_eq!(shell.run("squeue -h -n many -t CD -o %i")?.lines().count(), n, "all jobs have completed");
    note(&format!("{name}: `srun true`"), srun, "ms");
    note(&format!("{name}: 1,000 jobs of `true`"), all, "s");
    Ok((srun, all))
}

fn jobs() -> Result<()> {
    let (cluster, shell) = start(1, N_JOBS)?;
    let (srun, all) = measure_jobs("Mesos", &shell)?;
    drop(cluster);
    if is_full() {
        let Some(slurm) = Slurm::start(N_JOBS)? else {
            println!("Slurm is not installed, skipping the comparison");
            return Ok(());
        };
        let (their_srun, their_all) = measure_jobs("Slurm", &slurm.shell)?;
        row("`srun true`: speed against Slurm", their_srun / srun, "x", Target::AtLeast(2.0));
        row("1,000 jobs: speed against Slurm", their_all / all, "x", Target::AtLeast(5.0));
    }
    Ok(())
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
