//! `cargo bench -p mesos-benches --bench page`: the web page of a master with 10,000 agents and 200,000 tasks, while the
//! status of 1,000 tasks is updated each second. Needs the release binary (`cargo build --release`), Chromium and npm.
//!
//! - What lists cost the master that are followed by 20 readers, as open pages do.
//! - How long people wait, and what an open page costs their browser (`tests/ui/measure`). It is open for a minute, or
//!   with `-- 1hrs` for an hour.
//!
//! The short form has no browser.

use std::error::Error;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use benches::daemons;
use benches::http::Connection;
use benches::large::LargeCluster;
use benches::{Reach, chosen_parts, is_full, ms, note, percentile, print_load, row, sized};
use serde::Deserialize;

const N_READERS: usize = 20;

fn main() {
    daemons::run(bench)
}

/// What `tests/ui/measure` prints.
#[derive(Deserialize)]
struct Measured {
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
    cluster.end();
    outcome
}

/// Changes the status of 1,000 tasks each second, on agents in turn.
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

/// What a reader costs the master: one that follows the summary and a part of the tasks, and reads all.
fn readers(cluster: &LargeCluster) -> Result<(), Box<dyn Error>> {
    let span = Duration::from_millis(sized(10_000));
    let busy = || -> io::Result<f64> {
        let (start, before) = (Instant::now(), cluster.master.processor_time()?);
        std::thread::sleep(span);
        let used = cluster.master.processor_time()? - before;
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
    note("processor time of the master without readers", idle.0, "% of a core");
    note("  with 20 readers", watched.0, "% of a core");
    row("  for each", each(watched.0 - idle.0), "% of a core", Reach::AtMost(1.0));
    let more = watched.1 as f64 - idle.1 as f64;
    row("  its memory", each(more / 1e6).max(0.001), "MB", Reach::AtMost(1.0));
    row("/health meanwhile, median", watched.2, "ms", Reach::AtMost(1.0));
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
    let measure = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/ui/measure");
    let open = api::duration::parse(chosen_parts().first().map_or("1mins", String::as_str))?;
    let output = Command::new(measure)
        .args([cluster.master.address.to_string(), open.as_secs().to_string()])
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("tests/ui/measure: {}", output.status).into());
    }
    let measured: Measured = serde_json::from_slice(&output.stdout)?;
    row("the first page, until it can be read", measured.first, "ms", Reach::AtMost(400.0));
    for (page, took) in &measured.pages {
        row(&format!("  then {page}"), *took, "ms", Reach::AtMost(100.0));
    }
    row("the oldest of new events is drawn after", measured.late, "ms", Reach::AtMost(1000.0));
    row("an open page: the browser's thread", measured.busy, "% of a core", Reach::AtMost(5.0));
    row("  its longest block", measured.blocked, "ms", Reach::AtMost(50.0));
    row("  heap", measured.heap_after, "MB", Reach::AtMost(60.0));
    note("  heap when it was opened", measured.heap_before, "MB");
    Ok(())
}
