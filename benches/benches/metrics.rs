//! `cargo bench -p mesos-benches --bench metrics`: HTTP latency and throughput of a node, for metrics and for
//! a trivial route.
//!
//! - An in-process node has 10,000 counters in addition to its own metrics. A client requests
//!   `/metrics/snapshot` 200 times on one connection; the median is reported. The route's rate limit is
//!   disabled.
//! - Clients request a route that returns "ok": on one connection and on 8 connections without pipelining,
//!   then on 8 connections with 32 pipelined requests each. The clients share the cores with the node.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use libprocess::http::{Request, Response};
use libprocess::{Context, Node, Process};
use mesos_benches::http::Connection;
use mesos_benches::pipeline::Pipeline;
use mesos_benches::{Target, note, percentile, print_load, rate, row, sized};

const N_CLIENTS: u64 = 8;

struct Trivial;

impl Trivial {
    fn ok(&mut self, _: Request, _: &mut Context<Self>) -> Response {
        Response::ok().body("ok")
    }
}

impl Process for Trivial {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.route("/ok", Self::ok);
        ctx.route_shared("/shared", Default::default(), |_| Response::ok().body("ok").into());
    }
}

/// Sends `n` requests with a pipeline depth of `depth`. Returns the milliseconds between consecutive
/// responses.
fn send_requests(to: SocketAddr, path: &str, n: u64, depth: u64) -> Vec<f64> {
    let mut connection = Pipeline::open(to).expect("the node accepts");
    let request = connection.get_request(path);
    let (mut sent, mut body) = (0, Vec::new());
    let mut took = Vec::new();
    let mut since = Instant::now();
    for received in 0..n {
        // Send the next batch once half of the previous batch has been answered.
        if sent - received <= depth / 2 && sent < n {
            let batch = (depth - (sent - received)).min(n - sent);
            connection.send(&request.repeat(batch as usize)).expect("the node reads");
            sent += batch;
        }
        let head = connection.read_response(&mut body).expect("the node answers");
        assert_eq!(head.status, 200, "{path}");
        took.push(since.elapsed().as_secs_f64() * 1e3);
        since = Instant::now();
    }
    took
}

fn requests_per_second(to: SocketAddr, path: &str, depth: u64) -> f64 {
    let n_each = sized(20_000);
    let start = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..N_CLIENTS {
            scope.spawn(|| send_requests(to, path, n_each, depth));
        }
    });
    rate(N_CLIENTS * n_each, start.elapsed())
}

fn main() {
    // SAFETY: no other thread runs yet, so none reads the environment.
    unsafe { std::env::set_var("LIBPROCESS_METRICS_SNAPSHOT_ENDPOINT_RATE_LIMIT", "") };
    print_load();
    let node = Node::builder().listen("127.0.0.1:0").start().expect("a node");
    node.spawn("trivial", Trivial).expect("spawned");
    let to = node.address();
    let n_counters = sized(10_000);
    for n in 0..n_counters {
        node.metrics().counter(&format!("bench/counters/number_{n}")).add(n as i64);
    }
    let mut body = Vec::new();
    Connection::open(to).and_then(|mut it| it.get("/metrics/snapshot", &mut body)).expect("a snapshot");
    let snapshot: serde_json::Map<String, serde_json::Value> =
        serde_json::from_slice(&body).expect("the snapshot is JSON");
    assert!(snapshot.len() >= n_counters, "only {} metrics", snapshot.len());
    let last = n_counters - 1;
    assert_eq!(snapshot[&format!("bench/counters/number_{last}")], last as f64);

    let median = percentile(&mut send_requests(to, "/metrics/snapshot", sized(200), 1), 0.5);
    row("/metrics/snapshot with 10,000 counters, median", median, "ms", Target::AtMost(5.0));
    note("  its size", body.len() as f64, "bytes");
    for (name, path) in [("by an actor", "/trivial/ok"), ("off the actor", "/trivial/shared")] {
        let mut one = send_requests(to, path, sized(20_000), 1);
        let micros = percentile(&mut one, 0.5) * 1e3;
        note(&format!("GET answered {name}, one client, median"), micros, "µs");
        let per_second = requests_per_second(to, path, 1);
        note(&format!("GET answered {name}, 8 clients, one at a time"), per_second, "requests/s");
        let per_second = requests_per_second(to, path, 32);
        note(&format!("GET answered {name}, 8 clients, 32 outstanding"), per_second, "requests/s");
    }
    let _ = node.shutdown().wait(Duration::from_secs(5));
    std::process::exit(0);
}
