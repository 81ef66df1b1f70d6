//! A long queue: the latency of another user's commands, and a failover.

use std::time::{Duration, Instant};

use mesos_batch_api::{Command, JobSpec, Origin, Program, Submission};
use mesos_benches::host::eventually;
use mesos_benches::shell::Shell;
use mesos_benches::{Result, Target, is_full, masters, ms, note, percentile, row};
use mesos_client::queue::QueueClient;
use mesos_client::{Client, HttpClient};

const SCRIPT: &str = "touch started; exec sleep 999";
const N_SUBMITTERS: usize = 10;

pub(crate) fn bench() -> Result<()> {
    let (mut cluster, shell) = crate::start(3, 1)?;
    let (shell, n_jobs) = (&shell, if is_full() { 50_000 } else { 20 });
    // The first job holds the only CPU, so that all others are eligible and wait.
    shell.run("mkfifo gate; sbatch --wrap 'touch blocks; cat gate'")?;
    eventually("the first job runs", || shell.directory.join("blocks").exists())?;
    shell.run(&format!("sbatch --array=1-1000000 --wrap '{SCRIPT}'"))?;
    let queue = QueueClient::new(Client::new(&masters::list(&cluster), HttpClient::new())?);
    flood("50,000 submissions", shell, N_SUBMITTERS, |first| {
        for n in (first..n_jobs).step_by(N_SUBMITTERS) {
            queue.submit(&submission(shell, n))?;
        }
        Ok(())
    })?;

    let last = shell.run(&format!("sbatch --parsable --wrap '{SCRIPT}'"))?;
    let squeue = shell.latency(&format!("squeue -j {last}"))?;
    row("a million tasks and 50,000 jobs wait: `squeue -j`", squeue, "ms", Target::AtMost(50.0));
    note("  the leader's memory", masters::leader(&cluster).memory("VmRSS") as f64 / 1e6, "MB");
    let killed = masters::kill_leader(&mut cluster);
    shell.run("echo >gate")?;
    eventually("the next job starts", || shell.directory.join("started").exists())?;
    row("  from killing the leader until the next job starts", ms(killed) / 1e3, "s", Target::AtMost(3.0));

    flood("four `squeue` of all jobs at once", shell, 4, |_| {
        assert_eq!(shell.run("squeue -h -o %j | grep -c ^job-")?, n_jobs.to_string(), "no job is lost");
        Ok(())
    })?;
    flood("`scancel` of all jobs", shell, 1, |_| shell.run("scancel --me").map(drop))?;
    flood("`sacct` of all jobs", shell, 1, |_| {
        let n_cancelled = shell.run("sacct -nXP -o JobName,State | grep -c '^job-.*CANCELLED'")?;
        assert_eq!(n_cancelled, n_jobs.to_string(), "the history has all jobs");
        Ok(())
    })?;
    Ok(())
}

/// Returns what `sbatch --wrap` would send. The API submits faster than processes can start.
fn submission(shell: &Shell, n: usize) -> Submission {
    let program = Program {
        command: Command::Script { text: format!("#!/bin/sh\n{SCRIPT} # {n}\n"), arguments: Vec::new() },
        directory: shell.directory.display().to_string(),
        env: shell.env.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect(),
        ..Program::default()
    };
    let spec = JobSpec { name: format!("job-{n}"), origin: Origin::Sbatch, ..JobSpec::default() };
    Submission { key: format!("{n:032}"), spec, program, ..Submission::default() }
}

/// Runs `work` on several threads, and meanwhile times the commands of another user.
fn flood(
    what: &str,
    shell: &Shell,
    n_threads: usize,
    work: impl Fn(usize) -> Result<()> + Sync,
) -> Result<()> {
    let (start, work, mut times) = (Instant::now(), &work, Vec::new());
    std::thread::scope(|scope| -> Result<()> {
        let threads: Vec<_> = (0..n_threads).map(|n| scope.spawn(move || work(n).expect(what))).collect();
        let Some(other) = shell.of_other_user() else { return Ok(()) };
        while !threads.iter().all(|thread| thread.is_finished()) {
            let submitted = Instant::now();
            let id = other.run("sbatch --parsable --hold --wrap true")?;
            times.extend([ms(submitted), other.time(&format!("squeue -j {id}"))?]);
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    })?;
    note(what, ms(start) / 1e3, "s");
    if !times.is_empty() {
        note("  another user's `sbatch` and `squeue -j`: median", percentile(&mut times, 0.5), "ms");
        note("  slowest", percentile(&mut times, 1.0), "ms");
    }
    Ok(())
}
