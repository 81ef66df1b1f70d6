//! The metrics of the containerizer and its isolators. The names are those of Apache Mesos.

use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Process};

use super::isolators::Isolator;

/// How old the metrics of isolators may be. They read files, so they are not asked for each request.
const INTERVAL: Duration = Duration::from_secs(2);

const CONTAINERS: &str = "containerizer/mesos/container_destroy_errors";
/// Of root file systems. Mesos counts each kind of them apart, too, and `bind` always has a counter.
const ROOTS: [&str; 2] = [
    "containerizer/mesos/provisioner/remove_container_errors",
    "containerizer/mesos/provisioner/bind/remove_rootfs_errors",
];

pub(super) fn install<P: Process>(ctx: &Context<P>) {
    for name in ROOTS.into_iter().chain([CONTAINERS]) {
        ctx.metrics().counter(name);
    }
}

/// `failed` are the isolators that could not clean up.
pub(super) fn count<P: Process>(failed: &[&str], ctx: &Context<P>) {
    if !failed.is_empty() {
        ctx.metrics().counter(CONTAINERS).inc();
    }
    if failed.contains(&"docker/runtime") {
        ROOTS.into_iter().for_each(|name| ctx.metrics().counter(name).inc());
    }
}

/// Lets the isolators set their metrics, now and from time to time.
pub(super) fn refresh<P: Process>(mut isolators: Vec<Arc<dyn Isolator>>, ctx: &mut Context<P>) {
    if isolators.is_empty() {
        return;
    }
    let metrics = ctx.metrics();
    let done = ctx.blocking(move || {
        isolators.retain(|isolator| isolator.set_metrics(&metrics));
        isolators
    });
    ctx.then(done, |_, isolators, ctx| {
        ctx.delay(INTERVAL, |_, ctx| refresh(isolators.unwrap_or_default(), ctx));
    });
}
