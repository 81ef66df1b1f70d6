//! The master's gauges, computed when metrics are read.

use std::collections::BTreeMap;

use libprocess::Context;
use libprocess::daemon::DaemonContext;
use libprocess::metrics::Queued;
use mesos_api::v1::{OperationState, TaskState};

use crate::actor::Master;
use crate::cluster::Cluster;
use crate::cluster::counters::{OPERATIONS, name};
use crate::cluster::records::framework::Framework;

/// Agent and operation gauges, cached until the next event.
#[derive(Debug, Default)]
pub(crate) struct Gauges {
    version: Option<u64>,
    values: BTreeMap<String, f64>,
}

const AGENTS: [&str; 4] = ["slaves_disconnected", "slaves_connected", "slaves_inactive", "slaves_active"];
/// In the same order as in `AgentTotals`.
const RESOURCES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

pub(crate) fn install(ctx: &mut Context<Master>) {
    let mut gauge = |name: &str, value: fn(&Cluster) -> f64| {
        ctx.pull_gauge(&format!("master/{name}"), move |master: &Master| value(&master.cluster));
    };
    gauge("slaves_unreachable", |it| it.agents.unreachable().len() as f64);
    gauge("slaves_unhealthy", |it| it.agents.sums().n_unhealthy as f64);
    gauge("frameworks_connected", |it| frameworks(it, Framework::is_connected));
    gauge("frameworks_disconnected", |it| frameworks(it, |framework| !framework.is_connected()));
    gauge("frameworks_active", |it| frameworks(it, |framework| framework.active));
    gauge("frameworks_inactive", |it| frameworks(it, |framework| !framework.active));
    gauge("outstanding_offers", |it| it.offers.len() as f64);
    gauge("tasks_staging", |it| it.frameworks.n_tasks(TaskState::TaskStaging) as f64);
    gauge("tasks_starting", |it| it.frameworks.n_tasks(TaskState::TaskStarting) as f64);
    gauge("tasks_running", |it| it.frameworks.n_tasks(TaskState::TaskRunning) as f64);
    gauge("tasks_killing", |it| it.frameworks.n_tasks(TaskState::TaskKilling) as f64);
    gauge("tasks_unreachable", |it| {
        it.frameworks.registered().values().map(|it| it.unreachable_tasks.len() as f64).sum()
    });
    ctx.queue_gauge("master/event_queue_messages", Queued::Messages);
    ctx.queue_gauge("master/event_queue_dispatches", Queued::Dispatches);
    ctx.queue_gauge("master/event_queue_http_requests", Queued::Requests);
    ctx.pull_gauge("master/operator_event_stream_subscribers", |master: &Master| master.subscribed.n as f64);
    ctx.pull_gauge("master/elected", |master: &Master| f64::from(master.serves()));
    for key in AGENTS {
        ctx.pull_gauge(&format!("master/{key}"), move |master: &Master| total(master, key));
    }
    for (state, _) in OPEN {
        for kind in [None].into_iter().chain(OPERATIONS.map(Some)) {
            let kind = kind.map(|kind| format!("{}/", name(kind))).unwrap_or_default();
            let key = format!("operations/{kind}{state}");
            ctx.pull_gauge(&format!("master/{key}"), move |master: &Master| total(master, &key));
        }
    }
    for name in RESOURCES {
        for revocable in ["", "_revocable"] {
            for what in ["total", "used", "percent"] {
                let key = format!("{name}{revocable}_{what}");
                ctx.pull_gauge(&format!("master/{key}"), move |master: &Master| total(master, &key));
            }
        }
    }
}

/// The non-terminal operation states, with their metric names.
const OPEN: [(&str, Option<OperationState>); 4] = [
    ("total", None),
    ("pending", Some(OperationState::OperationPending)),
    ("recovering", Some(OperationState::OperationRecovering)),
    ("unreachable", Some(OperationState::OperationUnreachable)),
];

fn frameworks(cluster: &Cluster, which: impl Fn(&Framework) -> bool) -> f64 {
    cluster.frameworks.registered().values().filter(|framework| which(framework)).count() as f64
}

fn total(master: &Master, key: &str) -> f64 {
    let mut gauges = master.gauges.borrow_mut();
    if gauges.version != Some(master.version) {
        gauges.values = totals(&master.cluster);
        gauges.version = Some(master.version);
    }
    gauges.values.get(key).copied().unwrap_or(0.0)
}

fn totals(cluster: &Cluster) -> BTreeMap<String, f64> {
    let (n, sums) = (cluster.agents.registered().len() as i128, cluster.agents.sums());
    let n_agents = [sums.n_disconnected, n - sums.n_disconnected, sums.n_inactive, n - sums.n_inactive]
        .map(|n| n as f64);
    let mut values: BTreeMap<_, _> = AGENTS.map(str::to_owned).into_iter().zip(n_agents).collect();
    for operation in cluster.agents.with_operations().flat_map(|agent| agent.operations.values()) {
        let kind = name(operation.info.r#type());
        let state = operation.latest_status.state();
        for (shown, _) in OPEN.iter().filter(|(_, of)| of.is_none_or(|of| of == state)) {
            *values.entry(format!("operations/{shown}")).or_insert(0.0) += 1.0;
            *values.entry(format!("operations/{kind}/{shown}")).or_insert(0.0) += 1.0;
        }
    }
    for (n, name) in RESOURCES.into_iter().enumerate() {
        for (kind, revocable) in ["", "_revocable"].into_iter().enumerate() {
            let (total, used) = (sums.total[n][kind] as f64, sums.used[n][kind] as f64);
            let percent = if total > 0.0 { used / total } else { 0.0 };
            for (what, value) in [("total", total / 1e3), ("used", used / 1e3), ("percent", percent)] {
                values.insert(format!("{name}{revocable}_{what}"), value);
            }
        }
    }
    values
}
