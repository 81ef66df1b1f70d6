//! `cargo bench -p mesos-benches --bench state`: `/state` latency in a large cluster. Needs the release
//! binary: run `cargo build --release` first.
//!
//! The master runs as a separate process. This process emulates the agents and a scheduler driver. The agents
//! reregister with running tasks; half of the tasks then finish, and the driver acknowledges the updates. All
//! clients share the cores with the master.
//!
//! - 1,000 agents, 100,000 running and 100,000 completed tasks: five clients poll `/state` back to back,
//!   while a sixth polls `/health` every 2 ms. First with ten status updates per second, which invalidate the
//!   cached response; then with no changes.
//! - 10,000 agents with the same number of tasks: one client requests `/state` 10 times, each time after a
//!   status update so that the master renders a new response. The median is reported.
//! - The same cluster: paginated views, each after a status update, and the time to the first row of `mesos
//!   tasks`.

use std::error::Error;
use std::io::{self, BufRead, BufReader};
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use mesos_benches::http::Connection;
use mesos_benches::large::LargeCluster;
use mesos_benches::{Target, daemons, note, percentile, print_load, row, sized};

fn main() {
    daemons::run(bench)
}

fn bench() -> Result<(), Box<dyn Error>> {
    daemons::binary()?;
    print_load();
    let cluster = LargeCluster::start(sized(1_000))?;
    let mut health = poll_health(cluster.master.address, Duration::from_millis(sized(2_000)))?;
    note("/health without other requests, p50", percentile(&mut health, 0.5), "ms");
    let duration = Duration::from_millis(sized(10_000));
    for (what, changing) in [("the state changing", true), ("nothing changing", false)] {
        let (mut health, n_documents) = poll(&cluster, duration, changing)?;
        let what = format!("/health while five poll /state, {what}");
        row(&format!("{what}, p50"), percentile(&mut health, 0.5), "ms", Target::AtMost(2.0));
        note("  p99", percentile(&mut health, 0.99), "ms");
        note("  the slowest", percentile(&mut health, 1.0), "ms");
        note("  documents the five got", n_documents as f64 / duration.as_secs_f64(), "per second");
    }
    cluster.stop();

    let cluster = LargeCluster::start(sized(10_000))?;
    let mut connection = Connection::open(cluster.master.address)?;
    let (mut took, mut body) = (Vec::new(), Vec::new());
    for _ in 0..sized(10) {
        cluster.change()?;
        let start = Instant::now();
        connection.get("/state", &mut body)?;
        took.push(start.elapsed().as_secs_f64());
    }
    row(
        "/state with 10,000 agents, one client, median",
        percentile(&mut took, 0.5),
        "s",
        Target::AtMost(0.25),
    );
    note("  the slowest", percentile(&mut took, 1.0), "s");
    drop(connection);
    windows(&cluster)?;
    cluster.stop();
    Ok(())
}

/// Measures the latency of paginated views, and the CLI's time to its first row.
fn windows(cluster: &LargeCluster) -> Result<(), Box<dyn Error>> {
    let mut connection = Connection::open(cluster.master.address)?;
    let mut body = Vec::new();
    for (what, path, bound) in [
        ("60 of 200,000 tasks, the latest first", "/views/tasks?rows=60", 20.0),
        ("  in another order, from the middle", "/views/tasks?rows=60&sort=name&from=100000", 100.0),
        ("  filtered", "/views/tasks?rows=60&filter=state:running%20agent:localhost", 100.0),
        ("60 of 10,000 agents", "/views/agents?rows=60", 20.0),
        ("  by their tasks", "/views/agents?rows=60&sort=-tasks", 100.0),
        ("the summary of the cluster", "/views/summary", 100.0),
    ] {
        let mut took = Vec::new();
        for _ in 0..sized(20).max(3) {
            cluster.change()?;
            let start = Instant::now();
            connection.get(path, &mut body)?;
            took.push(start.elapsed().as_secs_f64() * 1e3);
        }
        row(what, percentile(&mut took, 0.5), "ms", Target::AtMost(bound));
    }
    for what in ["agents", "tasks"] {
        let mut took = Vec::new();
        for _ in 0..sized(10) {
            let start = Instant::now();
            let master = format!("--master={}", cluster.master.address);
            let mut command = daemons::mesos(&[what, &master])?.stdout(Stdio::piped()).spawn()?;
            let mut first = String::new();
            BufReader::new(command.stdout.take().ok_or("no output")?).read_line(&mut first)?;
            took.push(start.elapsed().as_secs_f64());
            command.wait()?;
        }
        row(
            &format!("`mesos {what}` to its first row"),
            percentile(&mut took, 0.5),
            "s",
            Target::AtMost(0.2),
        );
    }
    Ok(())
}

/// Polls `/state` with five clients for `duration`. Returns the `/health` latencies in milliseconds, and the
/// number of `/state` responses.
fn poll(cluster: &LargeCluster, duration: Duration, changing: bool) -> io::Result<(Vec<f64>, usize)> {
    let done = AtomicBool::new(false);
    let n_documents = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..5)
            .map(|_| {
                scope.spawn(|| -> io::Result<()> {
                    let mut connection = Connection::open(cluster.master.address)?;
                    let mut body = Vec::new();
                    while !done.load(Ordering::Relaxed) {
                        connection.get("/state", &mut body)?;
                        n_documents.fetch_add(1, Ordering::Relaxed);
                    }
                    Ok(())
                })
            })
            .collect();
        let changes = scope.spawn(|| {
            while changing && !done.load(Ordering::Relaxed) {
                cluster.agents.repeat_status();
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        let health = poll_health(cluster.master.address, duration);
        let n_documents = n_documents.load(Ordering::Relaxed);
        done.store(true, Ordering::Relaxed);
        for reader in readers {
            reader.join().unwrap_or_else(|_| Err(io::Error::other("a client of /state panicked")))?;
        }
        let _ = changes.join();
        Ok((health?, n_documents))
    })
}

/// Requests `/health` every 2 ms and returns the latencies in milliseconds.
fn poll_health(to: SocketAddr, duration: Duration) -> io::Result<Vec<f64>> {
    let mut connection = Connection::open(to)?;
    let (mut took, mut body) = (Vec::new(), Vec::new());
    let begin = Instant::now();
    while begin.elapsed() < duration {
        let start = Instant::now();
        connection.get("/health", &mut body)?;
        took.push(start.elapsed().as_secs_f64() * 1e3);
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(took)
}
