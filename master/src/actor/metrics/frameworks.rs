//! Per-framework metrics (`master/frameworks/<name>/<id>/…`) and per-principal metrics. Clients control their
//! names and cardinality, so both are bounded.

use std::collections::{BTreeMap, BTreeSet};

use libprocess::metrics::{Counter, Gauge};
use libprocess::{Context, QUOTED_MAX};
use mesos_api::v1::offer::operation;
use mesos_api::v1::scheduler::{call, event};
use mesos_api::v1::{FrameworkId, TaskState};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use crate::actor::Master;
use crate::cluster::Cluster;
use crate::cluster::effect::{FrameworkEvent, FrameworkMetric};

/// Maximum number of frameworks, and of principals, that have metrics. A framework added beyond the limit
/// never gets any.
const FRAMEWORKS_MAX: usize = 1_000;

/// Maximum number of roles per framework with a `suppressed` gauge. The first roles in alphabetical order get
/// one.
const ROLES_MAX: usize = 100;

#[derive(Default)]
struct MetricSet {
    prefix: String,
    /// The metrics that have been updated. They are few, so a linear search is faster than hashing.
    counters: Vec<(FrameworkMetric, Counter)>,
    gauges: Vec<(FrameworkMetric, Gauge)>,
    /// The `suppressed` gauge of each role, by gauge name.
    roles: BTreeMap<String, Gauge>,
}

/// Finds a metric in `list`, or creates it.
fn find<T>(list: &mut Vec<(FrameworkMetric, T)>, metric: FrameworkMetric, make: impl FnOnce() -> T) -> &T {
    let at = list.iter().position(|(known, _)| *known == metric).unwrap_or_else(|| {
        list.push((metric, make()));
        list.len() - 1
    });
    &list[at].1
}

/// The metrics of registered and completed frameworks, and of their principals.
#[derive(Default)]
pub(crate) struct PerFramework {
    is_published: bool,
    /// `None` for frameworks over the limit.
    frameworks: BTreeMap<FrameworkId, Option<MetricSet>>,
    n_counted: usize,
    principals: BTreeMap<String, [Counter; 2]>,
}

const PRINCIPAL: [&str; 2] = ["messages_received", "messages_processed"];

impl PerFramework {
    /// `is_published` is `--publish_per_framework_metrics`, which does not apply to principals.
    pub(crate) fn new(is_published: bool) -> PerFramework {
        PerFramework { is_published, ..PerFramework::default() }
    }

    fn get_or_register(
        &mut self,
        cluster: &Cluster,
        id: &FrameworkId,
        ctx: &Context<Master>,
    ) -> Option<&mut MetricSet> {
        if !self.is_published {
            return None;
        }
        let counted = self.frameworks.entry(id.clone()).or_insert_with(|| {
            if self.n_counted == FRAMEWORKS_MAX {
                tracing::warn!(framework = %id, "no metrics for this framework: {FRAMEWORKS_MAX} others have them");
                return None;
            }
            self.n_counted += 1;
            let known = cluster.frameworks.get(id).map(|it| it.info.name.clone());
            let removed =
                || cluster.frameworks.completed().iter().find(|it| it.id == *id).map(|it| it.info.name.clone());
            let name = known.or_else(removed).unwrap_or_default();
            let prefix = format!("master/frameworks/{}/{id}/", encoded(&name));
            let metrics = ctx.metrics();
            counters().for_each(|name| drop(metrics.counter(&format!("{prefix}{name}"))));
            gauges().for_each(|name| drop(metrics.gauge(&format!("{prefix}{name}"))));
            Some(MetricSet { prefix, ..MetricSet::default() })
        });
        counted.as_mut()
    }

    pub(crate) fn count(
        &mut self,
        cluster: &Cluster,
        id: &FrameworkId,
        metric: FrameworkMetric,
        n: usize,
        ctx: &mut Context<Master>,
    ) {
        let Some(MetricSet { prefix, counters, .. }) = self.get_or_register(cluster, id, ctx) else { return };
        find(counters, metric, || ctx.metrics().counter(&format!("{prefix}{metric}"))).add(n as i64);
    }

    /// Counts a driver message for its principal, as received or as processed.
    pub(crate) fn count_message(&mut self, principal: &str, processed: bool, ctx: &mut Context<Master>) {
        self.register_principal(principal, ctx);
        if let Some(counters) = self.principals.get(principal) {
            counters[usize::from(processed)].inc();
        }
    }

    fn register_principal(&mut self, principal: &str, ctx: &Context<Master>) {
        let fits = self.principals.len() < FRAMEWORKS_MAX && principal.len() <= QUOTED_MAX;
        if fits && !self.principals.contains_key(principal) {
            let counters =
                PRINCIPAL.map(|name| ctx.metrics().counter(&format!("frameworks/{principal}/{name}")));
            self.principals.insert(principal.to_owned(), counters);
        }
    }

    /// Adds `change` to a gauge.
    pub(crate) fn add(
        &mut self,
        cluster: &Cluster,
        id: &FrameworkId,
        metric: FrameworkMetric,
        change: f64,
        ctx: &mut Context<Master>,
    ) {
        let Some(MetricSet { prefix, gauges, .. }) = self.get_or_register(cluster, id, ctx) else { return };
        find(gauges, metric, || ctx.metrics().gauge(&format!("{prefix}{metric}"))).add(change);
    }

    /// Updates the gauges of a framework's roles, and removes the gauges of roles that it has left. For a new
    /// framework, this also registers all other metrics, including its principal's.
    pub(crate) fn update_role_gauges(
        &mut self,
        cluster: &Cluster,
        id: &FrameworkId,
        ctx: &mut Context<Master>,
    ) {
        let Some(framework) = cluster.frameworks.get(id) else { return };
        if let Some(principal) = &framework.info.principal {
            self.register_principal(principal, ctx);
        }
        let quiet: BTreeSet<&String> = framework.options.suppressed_roles.iter().collect();
        let mut roles = framework.roles();
        roles.sort_unstable();
        let roles = roles.iter().take(ROLES_MAX);
        let roles: BTreeMap<_, _> = roles.map(|role| (suppressed(role), quiet.contains(role))).collect();
        let Some(counted) = self.get_or_register(cluster, id, ctx) else { return };
        let prefix = &counted.prefix;
        counted.roles.retain(|name, _| {
            let kept = roles.contains_key(name);
            if !kept {
                ctx.metrics().remove(&format!("{prefix}{name}"));
            }
            kept
        });
        for (name, suppressed) in roles {
            let make = |name: &String| ctx.metrics().gauge(&format!("{prefix}{name}"));
            counted.roles.entry(name).or_insert_with_key(make).set(f64::from(suppressed));
        }
    }

    /// Removes the metrics of a framework.
    pub(crate) fn forget(&mut self, cluster: &Cluster, id: &FrameworkId, ctx: &mut Context<Master>) {
        let speaks = |principal: &str| {
            let mut all = cluster.frameworks.registered().values();
            all.any(|framework| framework.info.principal.as_deref() == Some(principal))
        };
        self.principals.retain(|principal, _| {
            let kept = speaks(principal);
            for name in PRINCIPAL.iter().filter(|_| !kept) {
                ctx.metrics().remove(&format!("frameworks/{principal}/{name}"));
            }
            kept
        });
        let Some(counted) = self.frameworks.remove(id).flatten() else { return };
        self.n_counted -= 1;
        let metrics = counted.counters.iter().map(|it| it.0).chain(counters()).chain(gauges());
        for name in metrics.map(|metric| metric.to_string()).chain(counted.roles.into_keys()) {
            ctx.metrics().remove(&format!("{}{name}", counted.prefix));
        }
    }
}

/// Returns the counters that every framework has from the start, as in Apache Mesos.
fn counters() -> impl Iterator<Item = FrameworkMetric> {
    let totals = ["calls", "events", "operations"];
    let offers = ["offers/sent", "offers/accepted", "offers/declined", "offers/rescinded"];
    let calls = values::<call::Type>().map(|it| ("calls/", it.as_str_name()));
    let events = values::<event::Type>().map(|it| ("events/", it.as_str_name()));
    let operations = values::<operation::Type>().map(|it| ("operations/", it.as_str_name()));
    let terminal = values::<TaskState>().filter(|it| it.is_terminal());
    let kinds = calls.chain(events).chain(operations).filter(|(_, kind)| *kind != "UNKNOWN");
    let kinds = kinds.chain(terminal.map(|it| ("tasks/terminal/", it.as_str_name())));
    let kinds = kinds.map(|(start, kind)| FrameworkMetric::of_kind(start, kind));
    totals.into_iter().chain(offers).map(FrameworkMetric::from).chain(kinds)
}

/// Returns the gauges of every framework, except those of its roles.
fn gauges() -> impl Iterator<Item = FrameworkMetric> {
    let active = values::<TaskState>().filter(|it| !it.is_terminal());
    active.map(|it| FrameworkMetric::of_kind("tasks/active/", it.as_str_name())).chain(["subscribed".into()])
}

/// Returns the values of a protobuf enum with small numbers. prost generates no such list.
fn values<E: TryFrom<i32>>() -> impl Iterator<Item = E> {
    (0..64).filter_map(|number| E::try_from(number).ok())
}

/// Returns the name of a role's gauge, relative to the framework's prefix. Slashes in a hierarchical role are
/// not escaped.
fn suppressed(role: &str) -> String {
    format!("roles/{role}/suppressed")
}

/// Truncates a name and percent-encodes the characters that Apache Mesos encodes, so that it forms one component of a metric
/// name.
fn encoded(name: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'!')
        .remove(b'*')
        .remove(b'\'')
        .remove(b'(')
        .remove(b')');
    percent_encode(&name.as_bytes()[..name.len().min(QUOTED_MAX)], ESCAPED).to_string()
}

/// Returns the name of an event's counter.
pub(crate) fn event_name(event: &FrameworkEvent) -> &'static str {
    match event {
        FrameworkEvent::Registered(_) | FrameworkEvent::Reregistered(_) => "events/subscribed",
        FrameworkEvent::Offers(_) => "events/offers",
        FrameworkEvent::Rescind(_) => "events/rescind",
        FrameworkEvent::InverseOffers(_) => "events/inverse_offers",
        FrameworkEvent::RescindInverse(_) => "events/rescind_inverse_offer",
        FrameworkEvent::Status(_) => "events/update",
        FrameworkEvent::LostAgent(_) | FrameworkEvent::ExitedExecutor(_) => "events/failure",
        FrameworkEvent::FromExecutor(_) => "events/message",
        FrameworkEvent::OperationStatus(_) => "events/update_operation_status",
        FrameworkEvent::Error(_) => "events/error",
    }
}

#[cfg(test)]
mod tests {
    use super::encoded;

    #[test]
    fn names_are_one_component() {
        assert_eq!(encoded("Pi (Rust)/1.0"), "Pi%20(Rust)%2F1.0");
        assert_eq!(encoded(&"x".repeat(1 << 20)).len(), 200);
    }
}
