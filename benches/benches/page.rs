//! `cargo bench -p mesos-benches --bench page`: the web UI of a master with 10,000 agents and 200,000 tasks,
//! at 1,000 status updates per second. Needs the release binary (`cargo build --release`), Chromium and npm.
//!
//! - The load on the master from 20 clients that stream views, as open browser tabs do.
//! - Page load times, and the browser's CPU and memory usage (`tests/ui/measure`). The tab stays open for a
//!   minute, or for an hour with `-- 1hrs`.
//!
//! The smoke test does not start a browser.

use std::error::Error;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mesos_benches::http::Connection;
use mesos_benches::large::LargeCluster;
use mesos_benches::{Target, chosen_parts, daemons, is_full, ms, note, percentile, print_load, row, sized};
use serde::Deserialize;

const N_READERS: usize = 20;

fn main() {
    daemons::run(bench)
}

/// The output of `tests/ui/measure`.
#[derive(Deserialize)]
struct BrowserMetrics {
    first: f64,
    pages: std::collections::BTreeMap<String, f64>,
    late: f64,
    heap_before: f64,
    heap_after: f64,
    busy: f64,
    blocked: f64,
}

fn bench() -> Result<(), Box<dyn Error>> {
    print_load();
    let cluster = LargeCluster::start(sized(10_000))?;
    let done = AtomicBool::new(false);
    let outcome = std::thread::scope(|scope| {
        scope.spawn(|| update(&cluster, &done));
        let outcome = readers(&cluster).and_then(|()| if is_full() { browser(&cluster) } else { Ok(()) });
        done.store(true, Ordering::Relaxed);
        outcome
    });
    cluster.stop();
    outcome
}

/// Sends 1,000 status updates per second, round-robin over the agents.
fn update(cluster: &LargeCluster, done: &AtomicBool) {
    let begin = Instant::now();
    let mut n = 0;
    while !done.load(Ordering::Relaxed) {
        while n as u128 <= begin.elapsed().as_millis() {
            cluster.agents.change_status(n);
            n += 1;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Measures the master's cost per client that streams the summary and one page of tasks.
fn readers(cluster: &LargeCluster) -> Result<(), Box<dyn Error>> {
    let span = Duration::from_millis(sized(10_000));
    let busy = || -> io::Result<f64> {
        let (start, before) = (Instant::now(), cluster.master.cpu_time()?);
        std::thread::sleep(span);
        let used = cluster.master.cpu_time()? - before;
        Ok(100.0 * used.as_secs_f64() / start.elapsed().as_secs_f64())
    };
    let idle = (busy()?, cluster.master.resident_bytes()?);
    let mut streams = Vec::new();
    for _ in 0..N_READERS {
        for path in ["/views/summary?follow", "/views/tasks?follow&rows=60"] {
            let mut stream = TcpStream::connect(cluster.master.address)?;
            write!(stream, "GET {path} HTTP/1.1\r\nHost: bench\r\n\r\n")?;
            streams.push(stream);
        }
    }
    let watched = std::thread::scope(|scope| {
        for mut stream in streams.iter().filter_map(|stream| stream.try_clone().ok()) {
            scope.spawn(move || {
                let mut bytes = vec![0; 64 << 10];
                while stream.read(&mut bytes).is_ok_and(|n| n > 0) {}
            });
        }
        let watched = busy().and_then(|busy| Ok((busy, cluster.master.resident_bytes()?, health(cluster)?)));
        for stream in &streams {
            let _ = stream.shutdown(std::net::Shutdown::Both);
        }
        watched
    })?;
    let each = |more: f64| more / N_READERS as f64;
    note("CPU time of the master without readers", idle.0, "% of a core");
    note("  with 20 readers", watched.0, "% of a core");
    row("  for each", each(watched.0 - idle.0), "% of a core", Target::AtMost(1.0));
    let more = watched.1 as f64 - idle.1 as f64;
    row("  its memory", each(more / 1e6).max(0.001), "MB", Target::AtMost(1.0));
    row("/health meanwhile, median", watched.2, "ms", Target::AtMost(1.0));
    Ok(())
}

fn health(cluster: &LargeCluster) -> io::Result<f64> {
    let (mut connection, mut took) = (Connection::open(cluster.master.address)?, Vec::new());
    for _ in 0..sized(1_000) {
        let start = Instant::now();
        connection.get("/health", &mut Vec::new())?;
        took.push(ms(start));
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(percentile(&mut took, 0.5))
}

fn browser(cluster: &LargeCluster) -> Result<(), Box<dyn Error>> {
    let measure = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/e2e/ui/measure");
    let open = mesos_api::duration::parse(chosen_parts().first().map_or("1mins", String::as_str))?;
    let output = Command::new(measure)
        .args([cluster.master.address.to_string(), open.as_secs().to_string()])
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("tests/e2e/ui/measure: {}", output.status).into());
    }
    let measured: BrowserMetrics = serde_json::from_slice(&output.stdout)?;
    row("the first page, until it can be read", measured.first, "ms", Target::AtMost(400.0));
    for (page, took) in &measured.pages {
        row(&format!("  then {page}"), *took, "ms", Target::AtMost(100.0));
    }
    row("the oldest of new events is drawn after", measured.late, "ms", Target::AtMost(1000.0));
    row("an open page: the browser's thread", measured.busy, "% of a core", Target::AtMost(5.0));
    row("  its longest block", measured.blocked, "ms", Target::AtMost(50.0));
    row("  heap", measured.heap_after, "MB", Target::AtMost(60.0));
    note("  heap when it was opened", measured.heap_before, "MB");
    Ok(())
}
