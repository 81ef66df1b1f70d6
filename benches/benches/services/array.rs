//! Measures the per-task overhead of `mesos submit`, compared with HyperQueue.

use std::error::Error;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use mesos_benches::daemons::{Daemon, scratch};
use mesos_benches::{Target, daemons, is_full, note, row, sized, timed};

/// The bound on the time per array task, in milliseconds.
const STEP_MS_MAX: f64 = 1.5;

/// Submits `n` programs to a local two-core HyperQueue cluster and prints the milliseconds per program.
const HYPERQUEUE: &str = "
import sys, time
from hyperqueue import Job, LocalCluster
from hyperqueue.cluster import WorkerConfig
n = int(sys.argv[1])
with LocalCluster(worker_config=WorkerConfig(cores=2)) as cluster:
    client = cluster.client()
    begin = time.monotonic()
    job = Job()
    for _ in range(n):
        job.program(['true'], stdout=None, stderr=None)
    assert client.wait_for_jobs([client.submit(job)])
    print((time.monotonic() - begin) * 1000 / n)
";

pub(crate) fn bench() -> Result<(), Box<dyn Error>> {
    let (work, n) = (scratch()?, sized(100_000u32));
    let master = Daemon::master(&[&format!("--work_dir={}", work.join("master").display())])?;
    let work_dir = format!("--work_dir={}", work.join("agent").display());
    let _agent = Daemon::agent(&master, &[&work_dir, "--resources=cpus:2;mem:2048"])?;
    let mut submitted = Ok(());
    let took = timed(|| submitted = submit(&work, &master, n));
    submitted?;
    let results = std::fs::read_to_string(work.join("true.results/results.jsonl"))?;
    assert_eq!(results.matches("\"exit\":0").count(), n as usize, "each task has one result");
    let each = took.as_secs_f64() * 1e3 / f64::from(n);
    row("an array of `true` on two cores: time per task", each, "ms", Target::AtMost(STEP_MS_MAX));
    if is_full() {
        // The full array would take a quarter of an hour.
        match hyperqueue(&work, n / 50) {
            Ok(each) => note("2,000 of them by HyperQueue", each, "ms"),
            Err(error) => println!(
                "HyperQueue cannot be compared: {}",
                error.to_string().lines().last().unwrap_or_default()
            ),
        }
    }
    Ok(())
}

fn submit(work: &Path, master: &Daemon, n: u32) -> io::Result<()> {
    let (master, array) = (format!("--master={}", master.address), format!("--array=1-{n}"));
    let status = daemons::mesos(&["submit", &master, &array, "--", "true"])?.current_dir(work).status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other("mesos submit failed")) }
}

fn hyperqueue(work: &Path, n: u32) -> Result<f64, Box<dyn Error>> {
    let environment = work.join("venv");
    let run = |command: &mut Command| -> io::Result<String> {
        let done = command.current_dir(work).stdin(Stdio::null()).output()?;
        let text = String::from_utf8_lossy(if done.status.success() { &done.stdout } else { &done.stderr })
            .into_owned();
        if done.status.success() { Ok(text) } else { Err(io::Error::other(text)) }
    };
    run(Command::new("python3").args(["-m", "venv"]).arg(&environment))?;
    run(Command::new(environment.join("bin/pip")).args(["install", "-q", "hyperqueue"]))?;
    let said = run(Command::new(environment.join("bin/python")).args(["-c", HYPERQUEUE, &n.to_string()]))?;
    // HyperQueue also logs to stdout.
    Ok(said.lines().rev().find_map(|line| line.trim().parse().ok()).ok_or("no timing in the output")?)
}
