//! The metrics of the containerizer and its isolators, under the same names as in Apache Mesos.

use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Process};

use crate::plan::Isolator;

/// The refresh interval of isolator metrics. They read files, so they are not computed per request.
const INTERVAL: Duration = Duration::from_secs(2);

const CONTAINERS: &str = "containerizer/mesos/container_destroy_errors";
/// The counters for failures to remove a root filesystem. Mesos also counts per backend, and always has a
/// counter for `bind`.
const ROOTS: [&str; 2] = [
    "containerizer/mesos/provisioner/remove_container_errors",
    "containerizer/mesos/provisioner/bind/remove_rootfs_errors",
];

pub(super) fn install<P: Process>(ctx: &Context<P>) {
    for name in ROOTS.into_iter().chain([CONTAINERS]) {
        ctx.metrics().counter(name);
    }
}

/// Counts a container's cleanup errors. `failed` names the isolators that failed.
pub(super) fn count<P: Process>(failed: &[&str], ctx: &Context<P>) {
    if !failed.is_empty() {
        ctx.metrics().counter(CONTAINERS).inc();
    }
    if failed.contains(&"docker/runtime") {
        ROOTS.into_iter().for_each(|name| ctx.metrics().counter(name).inc());
    }
}

/// Refreshes the isolators' metrics now and then every `INTERVAL`.
pub(super) fn refresh<P: Process>(mut isolators: Vec<Arc<dyn Isolator>>, ctx: &mut Context<P>) {
    if isolators.is_empty() {
        return;
    }
    let metrics = ctx.metrics();
    let done = ctx.try_blocking(move || {
        isolators.retain(|isolator| isolator.set_metrics(&metrics));
        isolators
    });
    ctx.then(done, |_, isolators, ctx| {
        ctx.delay(INTERVAL, |_, ctx| refresh(isolators.unwrap_or_default(), ctx));
    });
}
