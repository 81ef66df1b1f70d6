//! HyperQueue through its Python package, which contains its server and its worker, but not its command.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use mesos_benches::Result;

use crate::{Results, n_cores, shell};

/// Reads lines of `N PROGRAM`. For each, prints the milliseconds and the number of tasks that succeeded.
const SCRIPT: &str = "
import sys, time
from hyperqueue import Job, LocalCluster
from hyperqueue.cluster import WorkerConfig

# A wait polls only once per second. Interrupt it after its first poll.
def interrupt(jobs):
    if not all(job['completed'] for job in jobs.values()):
        raise TimeoutError

with LocalCluster(worker_config=WorkerConfig(cores=int(sys.argv[1]))) as cluster:
    client = cluster.client()
    for line in sys.stdin:
        n, program = line.split(' ', 1)
        begin, job = time.monotonic(), Job()
        for _ in range(int(n)):
            job.program(['/bin/sh', '-c', program], stdout=None, stderr=None)
        id, failed = client.submit(job).id, None
        while failed is None:
            try:
                failed = client.connection.wait_for_jobs([id], interrupt)
            except TimeoutError:
                time.sleep(max(0.002, (time.monotonic() - begin) / 50))
        print('result', (time.monotonic() - begin) * 1000, 0 if failed else n, flush=True)
";

pub(crate) fn bench(results: &mut Results) -> Result<()> {
    let (mut shell, python) = (shell()?, std::env::var("HYPERQUEUE_PYTHON"));
    shell.env.push(("PYTHON", python.clone().unwrap_or("python3".to_owned())));
    let version = r#""$PYTHON" -c 'import importlib.metadata as it; print(it.version("hyperqueue"))'"#;
    match shell.run(version) {
        Ok(version) => {
            results.note(format!("HyperQueue {version}: a running Python client; state only in memory"))
        }
        Err(error) if python.is_ok() => return Err(error),
        Err(_) => {
            results.note("HyperQueue is not installed".to_owned());
            return Ok(());
        }
    }
    let mut command = shell.command(&format!(r#"exec "$PYTHON" -c "{SCRIPT}" {}"#, n_cores()));
    let mut python = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let (mut input, output) = python.stdin.take().zip(python.stdout.take()).ok_or("Python has no pipes")?;
    let mut lines = BufReader::new(output).lines().map_while(std::result::Result::ok);
    // Python exits when the closure drops its input.
    let outcome = results.run_tasks("HyperQueue", move |program, n| {
        writeln!(input, "{n} {program}")?;
        // HyperQueue also logs to stdout.
        let result = lines.find_map(|line| {
            let (took, n_succeeded) = line.strip_prefix("result ")?.split_once(' ')?;
            took.parse().ok().zip(n_succeeded.parse().ok())
        });
        Ok(result.ok_or("HyperQueue has exited")?)
    });
    python.wait()?;
    outcome
}
