//! Warns about a handler that blocks its worker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::runtime::Runtime;
use super::worker::WorkerShared;

/// A handler is reported if two consecutive checks find it, so always after 2 s, and never before 1 s.
const INTERVAL: Duration = Duration::from_secs(1);

/// Checks the workers of `runtime` until the program exits. Each blocked time slice is reported once.
pub(super) async fn watch(runtime: Runtime) {
    // The start of each worker's time slice at the last check, and whether that slice was reported.
    let mut slices: BTreeMap<*const WorkerShared, (u64, bool)> = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        for worker in runtime.all_workers() {
            let started = worker.busy_since();
            let (before, is_reported) = slices.entry(Arc::as_ptr(&worker)).or_default();
            if started == 0 || started != *before {
                (*before, *is_reported) = (started, false);
            } else if !std::mem::replace(is_reported, true) {
                report(&runtime, &worker);
            }
        }
    }
}

fn report(runtime: &Runtime, worker: &WorkerShared) {
    for process in runtime.nodes().iter().flat_map(|node| node.processes()) {
        if let Some((handler, elapsed)) = process.running_handler().filter(|_| process.runs_on(worker)) {
            tracing::warn!(
                %process,
                handler,
                ?elapsed,
                "a handler is blocking its worker; await slow work, or move it to `ctx.blocking`"
            );
        }
    }
}
