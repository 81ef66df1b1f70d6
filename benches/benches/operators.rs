//! `cargo bench -p mesos-benches --bench operators`: operator API latency in a large cluster. Needs the
//! release binary: run `cargo build --release` first.
//!
//! - With 10,000 agents, 100,000 running and 100,000 completed tasks: `GET_STATE` in JSON and in protobuf,
//!   each time after a status update, and the first event of `SUBSCRIBE`.
//! - With 1,000 subscribers, a tenth of which never read, and continuous status updates: master memory usage
//!   and `/health` latency.
//! - The same requests, alternating between a master with authentication and ACLs and a master without.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mesos_benches::daemons::{Daemon, eventually};
use mesos_benches::http::{Connection, JSON};
use mesos_benches::large::LargeCluster;
use mesos_benches::pipeline::Pipeline;
use mesos_benches::{Target, daemons, note, percentile, print_load, row, sized};

const PROTOBUF: [(&str, &str); 2] =
    [("Content-Type", "application/json"), ("Accept", "application/x-protobuf")];
const SUBSCRIBE: &[u8] = br#"{"type":"SUBSCRIBE"}"#;
/// `alice:secret`
const ACCOUNT: (&str, &str) = ("Authorization", "Basic YWxpY2U6c2VjcmV0");

fn main() {
    daemons::run(bench)
}

fn bench() -> Result<(), Box<dyn Error>> {
    daemons::binary()?;
    print_load();
    let cluster = LargeCluster::start(sized(10_000))?;
    state(&cluster)?;
    cluster.stop();
    let cluster = LargeCluster::with_tasks(sized(100), sized(1_000))?;
    subscribers(&cluster)?;
    cluster.stop();
    accounts()
}

fn call(
    connection: &mut Connection,
    headers: &[(&str, &str)],
    call: &[u8],
    body: &mut Vec<u8>,
) -> io::Result<()> {
    connection.request("POST", "/api/v1", headers, call, body)
}

fn state(cluster: &LargeCluster) -> Result<(), Box<dyn Error>> {
    let mut connection = Connection::open(cluster.master.address)?;
    let mut body = Vec::new();
    for (what, headers, bound) in [("JSON", &JSON[..], 0.3), ("protobuf", &PROTOBUF[..], 0.1)] {
        let mut took = Vec::new();
        for _ in 0..sized(10) {
            cluster.change()?;
            let start = Instant::now();
            call(&mut connection, headers, br#"{"type":"GET_STATE"}"#, &mut body)?;
            took.push(start.elapsed().as_secs_f64());
        }
        row(&format!("GET_STATE in {what}"), percentile(&mut took, 0.5), "s", Target::AtMost(bound));
        note("  its size", body.len() as f64 / 1e6, "MB");
    }
    let mut took = Vec::new();
    for _ in 0..sized(5) {
        let mut connection = Pipeline::open(cluster.master.address)?;
        let start = Instant::now();
        connection.post("/api/v1", &JSON, SUBSCRIBE)?;
        connection.read_head()?;
        connection.read_chunk()?;
        took.push(start.elapsed().as_secs_f64());
    }
    row("SUBSCRIBED on the event stream", percentile(&mut took, 0.5), "s", Target::AtMost(0.3));
    Ok(())
}

/// Measures the master with subscribers that read every event and subscribers that never read.
fn subscribers(cluster: &LargeCluster) -> Result<(), Box<dyn Error>> {
    let before = cluster.master.resident_bytes()? as f64 / 1e6;
    let update = |what: &str| -> io::Result<()> {
        let mut took = Vec::new();
        for _ in 0..sized(200) {
            let start = Instant::now();
            cluster.change()?;
            took.push(start.elapsed().as_secs_f64() * 1e3);
        }
        note(
            &format!("a status update from its agent to its framework, {what}, p50"),
            percentile(&mut took, 0.5),
            "ms",
        );
        Ok(())
    };
    update("without subscribers")?;
    let n = sized(1_000);
    let mut silent = Vec::new();
    let mut readers = Vec::new();
    for each in 0..n {
        let mut connection = Pipeline::open(cluster.master.address)?;
        connection.post("/api/v1", &JSON, SUBSCRIBE)?;
        if each % 10 == 0 {
            silent.push(connection);
        } else {
            readers.push(std::thread::spawn(move || -> io::Result<usize> {
                connection.read_head()?;
                let mut n_events = 0;
                while connection.read_chunk()?.is_some() {
                    n_events += 1;
                }
                Ok(n_events)
            }));
        }
    }
    update("with them")?;
    let mut connection = Connection::open(cluster.master.address)?;
    let (mut took, mut body, begin) = (Vec::new(), Vec::new(), Instant::now());
    while begin.elapsed() < Duration::from_millis(sized(5_000)) {
        cluster.agents.repeat_status();
        let start = Instant::now();
        connection.get("/health", &mut body)?;
        took.push(start.elapsed().as_secs_f64() * 1e3);
        std::thread::sleep(Duration::from_millis(1));
    }
    note(
        &format!("/health with {n} subscribers, a tenth of them silent, p50"),
        percentile(&mut took, 0.5),
        "ms",
    );
    note("  p99", percentile(&mut took, 0.99), "ms");
    note("  memory of the master before", before, "MB");
    note("  and with them", cluster.master.resident_bytes()? as f64 / 1e6, "MB");
    Ok(())
}

/// Measures requests per second with and without authentication and ACLs.
fn accounts() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("accounts");
    std::fs::write(&file, r#"{"credentials":[{"principal":"alice","secret":"secret"}]}"#)?;
    let credentials = format!("--credentials={}", file.display());
    let acls = r#"--acls={"permissive":false,"view_roles":[{"principals":{"values":["alice"]},"roles":{"type":"ANY"}}]}"#;
    let open = Daemon::master(&["--registry=in_memory"])?;
    let closed =
        Daemon::master(&["--registry=in_memory", &credentials, acls, "--authenticate_http_readwrite"])?;
    // Use many short, paired runs: CPU placement of client and server affects the rate more than
    // authentication does.
    let (mut rates, mut ratios) = (Vec::new(), Vec::new());
    for _ in 0..sized(50) {
        let without = rate(open.address)?;
        rates.push(without);
        ratios.push(rate(closed.address)? / without);
    }
    note("GET_WEIGHTS without authentication, median", percentile(&mut rates, 0.5), "per second");
    row(
        "  with authentication and ACLs",
        percentile(&mut ratios, 0.5),
        "times as many",
        Target::AtLeast(0.9),
    );
    open.stop();
    closed.stop();
    Ok(())
}

fn rate(master: SocketAddr) -> io::Result<f64> {
    let mut body = Vec::new();
    let headers = [JSON[0], ACCOUNT];
    let ask = |connection: &mut Connection, body: &mut Vec<u8>| {
        call(connection, &headers, br#"{"type":"GET_WEIGHTS"}"#, body)
    };
    eventually("the master serves", || {
        Connection::open(master).is_ok_and(|mut connection| ask(&mut connection, &mut Vec::new()).is_ok())
    })?;
    let mut connection = Connection::open(master)?;
    let (mut n, begin) = (0.0, Instant::now());
    while begin.elapsed() < Duration::from_millis(sized(100)) {
        ask(&mut connection, &mut body)?;
        n += 1.0;
    }
    Ok(n / begin.elapsed().as_secs_f64())
}
