//! The time per task of a durable array, beside `xargs -P` and HyperQueue.

use mesos_benches::shell::Shell;
use mesos_benches::{Result, Target, is_full, masters, note, row};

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

pub(crate) fn bench() -> Result<()> {
    let ((cluster, shell), n) = (crate::start(1, 2)?, if is_full() { 100_000_u32 } else { 100 });
    let shell = &shell;
    // The machine's speed drifts, so xargs runs before and after.
    let n_sample = n / 10;
    let xargs = || shell.time(&format!("seq {n_sample} | xargs -n1 -P2 true"));
    let xargs_before = xargs()?;
    let ours = shell.time(&format!("mesos submit --array=1-{n} -- true"))? / f64::from(n);
    let n_results = shell.run(r#"grep -c '"exit":0' true.results/results.jsonl"#)?;
    assert_eq!(n_results, n.to_string(), "each task has one result");
    note("an array of 100,000 `true`: time per task", ours, "ms");
    note("  the master's memory afterwards", masters::leader(&cluster).memory("VmRSS") as f64 / 1e6, "MB");
    let xargs = (xargs_before + xargs()?) / f64::from(2 * n_sample);
    note("  with `xargs -P2`, for 20,000 tasks", xargs, "ms");
    row("  speed against xargs", xargs / ours, "x", Target::AtLeast(1.0));
    // The full array would take several minutes.
    match is_full().then(|| hyperqueue(shell, n / 20)) {
        Some(Ok(each)) => {
            note("  with HyperQueue, for 5,000 tasks", each, "ms");
            row("  speed against HyperQueue", each / ours, "x", Target::AtLeast(3.0));
        }
        Some(Err(error)) => println!("HyperQueue cannot be compared: {error}"),
        None => {}
    }
    Ok(())
}

fn hyperqueue(shell: &Shell, n: u32) -> Result<f64> {
    shell.run("python3 -m venv venv; venv/bin/pip install -q hyperqueue")?;
    let output = shell.run(&format!("venv/bin/python -c \"{HYPERQUEUE}\" {n}"))?;
    // HyperQueue also logs to stdout.
    Ok(output.lines().rev().find_map(|line| line.trim().parse().ok()).ok_or("no timing in the output")?)
}
