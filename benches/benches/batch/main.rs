//! `cargo bench -p mesos-benches --bench batch [-- jobs | array | backlog | utilization]`: the batch queue. Needs the release binary: run
//! `cargo build --release` first.
//!
//! - `jobs`: `srun true`, and 1,000 separate jobs. The same commands run on Slurm, which needs root and Debian's `slurmctld`,
//!   `slurmd` and `munge`.
//! - `array`: 100,000 array tasks, beside `xargs -P` and HyperQueue from PyPI.
//! - `backlog`: `squeue -j` and a failover, while a million array tasks and 50,000 jobs wait.
//! - `utilization`: a simulated mix of small jobs and gangs, beside first come, first served. Writes `queue.svg` next to
//!   the binary.

mod array;
mod shell;
mod slurm;

use std::time::Duration;

use mesos_api::resources::Resources;
use mesos_benches::daemons::{Daemon, eventually, free_port, scratch};
use mesos_benches::emulated::Group;
use mesos_benches::peers::is_installed;
use mesos_benches::{Result, Target, daemons, is_full, ms, note, percentile, print_load, row, runs, sized};
use mesos_simulate::queue::{self, Nodes, Policy};

use crate::shell::Shell;
use crate::slurm::Slurm;

/// The CPUs that the node declares for separate jobs.
const SLOTS: u32 = 12;

fn main() {
    daemons::run(|| {
        print_load();
        let parts = [
            ("jobs", jobs as fn() -> _),
            ("array", array::bench),
            ("backlog", backlog),
            ("utilization", utilization),
        ];
        parts.into_iter().filter(|(name, _)| runs(name)).try_for_each(|(_, part)| part())
    })
}

/// Masters with their registry on disk, one agent, and a shell that has our Slurm commands.
struct Cluster {
    masters: Group,
    agent: Daemon,
    shell: Shell,
}

impl Cluster {
    fn start(n_masters: usize, cpus: u32) -> Result<Cluster> {
        let (masters, directory, links) = (Group::of(n_masters, &[])?, scratch()?, scratch()?);
        let (list, work_dir) =
            (format!("--master={}", masters.list()), format!("--work_dir={}", scratch()?.display()));
        let resources = format!("--resources=cpus:{cpus};mem:8192");
        let agent = Daemon::start(&["agent", &list, &work_dir, &resources], free_port()?)?;
        eventually("the agent is registered", || masters.count("agents", "") == Some(1))?;
        std::os::unix::fs::symlink(daemons::binary()?, links.join("mesos"))?;
        let path = format!("{}:/usr/bin:/bin", links.display());
        let shell =
            Shell { directory, env: vec![("PATH", path), ("MESOS_MASTER", masters.list().to_string())] };
        shell.run(&format!("mesos slurm install '{}'", links.display()))?;
        Ok(Cluster { masters, agent, shell })
    }

    fn stop(self) {
        self.agent.stop();
        self.masters.stop();
    }
}

/// Returns the median milliseconds of a command on an idle cluster.
fn latency(shell: &Shell, command: &str) -> Result<f64> {
    let once = |_| {
        std::thread::sleep(Duration::from_millis(100));
        shell.time(command)
    };
    Ok(percentile(&mut (0..sized(31)).map(once).collect::<Result<Vec<_>>>()?, 0.5))
}

/// Returns the milliseconds of `srun true`, and the seconds from the first of 1,000 submissions to the last end.
fn measure_jobs(name: &str, shell: &Shell) -> Result<(f64, f64)> {
    let (srun, n) = (latency(shell, "srun true")?, sized(1000));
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
    let cluster = Cluster::start(1, SLOTS)?;
    let (srun, all) = measure_jobs("Mesos", &cluster.shell)?;
    cluster.stop();
    if is_full() && is_installed("/usr/sbin/slurmctld") {
        let (their_srun, their_all) = measure_jobs("Slurm", &Slurm::start()?.shell)?;
        row("`srun true`: speed against Slurm", their_srun / srun, "x", Target::AtLeast(2.0));
        row("1,000 jobs: speed against Slurm", their_all / all, "x", Target::AtLeast(5.0));
    }
    Ok(())
}

fn backlog() -> Result<()> {
    let mut cluster = Cluster::start(3, 1)?;
    let (shell, n_jobs) = (&cluster.shell, if is_full() { 50_000 } else { 20 });
    // The first job holds the only CPU, so that all others are eligible and wait.
    shell.run("mkfifo gate; sbatch --wrap 'touch blocks; cat gate'")?;
    eventually("the first job runs", || shell.directory.join("blocks").exists())?;
    let job = "'touch started; sleep 999'";
    shell.run(&format!("mesos submit --detach --array=1-1000000 -- sh -c {job}"))?;
    let ids = shell.run(&format!("seq {n_jobs} | xargs -P8 -I@ sbatch --parsable -J job-@ --wrap {job}"))?;
    let squeue = format!("squeue -j {}", ids.lines().last().unwrap_or_default());
    row(
        "a million tasks and 50,000 jobs wait: `squeue -j`",
        latency(shell, &squeue)?,
        "ms",
        Target::AtMost(50.0),
    );
    note("  the leader's memory", cluster.masters.leader().resident_bytes()? as f64 / 1e6, "MB");
    let killed = cluster.masters.kill_leader();
    shell.run("echo >gate")?;
    eventually("the next job starts", || shell.directory.join("started").exists())?;
    row("  from killing the leader until the next job starts", ms(killed) / 1e3, "s", Target::AtMost(3.0));
    assert_eq!(shell.run("squeue -h -o %j | grep -c ^job-")?, n_jobs.to_string(), "no job is lost");
    cluster.stop();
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
    let path = daemons::binary()?.with_file_name("queue.svg");
    std::fs::write(&path, queue::plot("Small jobs and gangs on 16 nodes", &replays)?)?;
    println!("drawn: {}", path.display());
    Ok(())
}
