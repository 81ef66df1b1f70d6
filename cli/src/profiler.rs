//! `/profiler` and `/memory-profiler`: serves allocator statistics. Profiling requests are rejected with the
//! reason.

use libprocess::daemon::DaemonContext;
use libprocess::http::{Realm, Request, Response, RouteOptions, StatusCode};
use libprocess::{Context, Node, Process, SpawnError};
use serde_json::json;

const NO_CPU_PROFILES: &str = "This program has no built-in CPU profiler. Use `perf record -g -p PID`.";
const NO_HEAP_PROFILES: &str =
    "Heap profiles need jemalloc, and this program uses mimalloc. See /memory-profiler/statistics.";

pub(crate) fn start(node: &Node) -> Result<(), SpawnError> {
    node.spawn_profilers(Profiler, MemoryProfiler)
}

struct Profiler;

impl Process for Profiler {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        refuse(&["/start", "/stop"], NO_CPU_PROFILES, ctx);
    }
}

struct MemoryProfiler;

impl Process for MemoryProfiler {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.route_shared("/statistics", options("The statistics of mimalloc."), |request| {
            statistics(&request).into()
        });
        ctx.route_shared("/state", options("Which allocator the statistics are from."), |request| {
            let state = json!({ "jemalloc_detected": false, "mimalloc_version": mimalloc::version() });
            request.json(state.to_string()).into()
        });
        refuse(
            &["/start", "/stop", "/download/raw", "/download/text", "/download/graph"],
            NO_HEAP_PROFILES,
            ctx,
        );
    }
}

fn statistics(request: &Request) -> Response {
    match mimalloc::stats_json() {
        Some(document) => request.json(document.as_str().to_owned()),
        None => Response::text(StatusCode::INTERNAL_SERVER_ERROR, "mimalloc has returned no statistics"),
    }
}

/// Responds with 400, as Apache Mesos does when built without profilers.
fn refuse<P: Process>(paths: &[&str], why: &'static str, ctx: &mut Context<P>) {
    for path in paths {
        ctx.route_shared(path, options(why), move |_| Response::text(StatusCode::BAD_REQUEST, why).into());
    }
}

fn options(summary: &str) -> RouteOptions {
    RouteOptions::help(summary).realm(Realm::ReadWrite)
}
