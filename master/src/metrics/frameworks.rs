//! Metrics of each framework, `master/frameworks/<name>/<id>/…`, and of each principal. Clients choose the names and numbers of
//! these, so both are bounded.

use std::collections::{BTreeMap, BTreeSet};

use api::v1::FrameworkId;
use libprocess::metrics::{Counter, Gauge};
use libprocess::{Context, QUOTED_MAX};

use crate::actor::Master;
use crate::cluster::Cluster;
use crate::cluster::effect::{FrameworkEvent, Metric};

/// How many frameworks, and how many principals, have metrics. A framework beyond that never gets any.
const FRAMEWORKS_MAX: usize = 1_000;

/// How many roles of a framework have a gauge that says whether they are suppressed: the first by name.
const ROLES_MAX: usize = 100;

#[derive(Default)]
struct Counted {
    prefix: String,
    /// A framework has a few dozen of these, so a search is faster than a hash.
    counters: Vec<(Metric, Counter)>,
    gauges: Vec<(Metric, Gauge)>,
    /// Whether each role is suppressed, by the name of its gauge.
    roles: BTreeMap<String, Gauge>,
}

/// Finds a metric in a list, or makes it.
fn find<T>(list: &mut Vec<(Metric, T)>, metric: Metric, make: impl FnOnce() -> T) -> &T {
    let at = list.iter().position(|(known, _)| *known == metric).unwrap_or_else(|| {
        list.push((metric, make()));
        list.len() - 1
    });
    &list[at].1
}

/// The metrics of all frameworks that are registered or remembered, and of the principals of their drivers.
#[derive(Default)]
pub(crate) struct PerFramework {
    /// `None` for frameworks beyond the bound.
    frameworks: BTreeMap<FrameworkId, Option<Counted>>,
    n_counted: usize,
    principals: BTreeMap<String, [Counter; 2]>,
}

const PRINCIPAL: [&str; 2] = ["messages_received", "messages_processed"];

impl PerFramework {
    fn of(&mut self, cluster: &Cluster, id: &FrameworkId) -> Option<&mut Counted> {
        let counted = self.frameworks.entry(id.clone()).or_insert_with(|| {
            if self.n_counted == FRAMEWORKS_MAX {
                tracing::warn!(framework = %id, "no metrics for this framework: {FRAMEWORKS_MAX} others have them");
                return None;
            }
            self.n_counted += 1;
            let known = cluster.frameworks.get(id).map(|it| it.info.name.clone());
            let removed =
                || cluster.frameworks.completed.iter().find(|it| it.id == *id).map(|it| it.info.name.clone());
            let name = known.or_else(removed).unwrap_or_default();
            let prefix = format!("master/frameworks/{}/{id}/", encoded(&name));
            Some(Counted { prefix, ..Counted::default() })
        });
        counted.as_mut()
    }

    pub(crate) fn count(
        &mut self,
        cluster: &Cluster,
        id: &FrameworkId,
        metric: Metric,
        n: usize,
        ctx: &mut Context<Master>,
    ) {
        let Some(Counted { prefix, counters, .. }) = self.of(cluster, id) else { return };
        find(counters, metric, || ctx.metrics().counter(&format!("{prefix}{metric}"))).add(n as i64);
    }

    /// Counts a message of a principal's driver: when it arrives, and when it is processed.
    pub(crate) fn count_message(&mut self, principal: &str, processed: bool, ctx: &mut Context<Master>) {
        if !self.principals.contains_key(principal) {
            if self.principals.len() == FRAMEWORKS_MAX || principal.len() > QUOTED_MAX {
                return;
            }
            let counters =
                PRINCIPAL.map(|name| ctx.metrics().counter(&format!("frameworks/{principal}/{name}")));
            self.principals.insert(principal.to_owned(), counters);
        }
        if let Some(counters) = self.principals.get(principal) {
            counters[usize::from(processed)].inc();
        }
    }

    /// Changes a gauge by `change`.
    pub(crate) fn add(
        &mut self,
        cluster: &Cluster,
        id: &FrameworkId,
        metric: Metric,
        change: f64,
        ctx: &mut Context<Master>,
    ) {
        let Some(Counted { prefix, gauges, .. }) = self.of(cluster, id) else { return };
        find(gauges, metric, || ctx.metrics().gauge(&format!("{prefix}{metric}"))).add(change);
    }

    /// Updates the gauges of a framework's roles, and removes those of roles that it has left.
    pub(crate) fn show_roles(&mut self, cluster: &Cluster, id: &FrameworkId, ctx: &mut Context<Master>) {
        let Some(framework) = cluster.frameworks.get(id) else { return };
        let quiet: BTreeSet<&String> = framework.options.suppressed_roles.iter().collect();
        let mut roles = framework.roles();
        roles.sort_unstable();
        let roles = roles.iter().take(ROLES_MAX);
        let roles: BTreeMap<_, _> = roles.map(|role| (suppressed(role), quiet.contains(role))).collect();
        let Some(counted) = self.of(cluster, id) else { return };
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
            let mut all = cluster.frameworks.registered.values();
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
        let metrics = counted.counters.iter().map(|it| it.0).chain(counted.gauges.iter().map(|it| it.0));
        for name in metrics.map(|metric| metric.to_string()).chain(counted.roles.into_keys()) {
            ctx.metrics().remove(&format!("{}{name}", counted.prefix));
        }
    }
}

/// The name of a role's gauge below the framework's. The slashes of a nested role make components there too.
fn suppressed(role: &str) -> String {
    format!("roles/{role}/suppressed")
}

/// The beginning of a name as one component of a metric's name, percent-encoded but for letters, digits and `-_.`.
fn encoded(name: &str) -> String {
    let name: String = name.chars().take(QUOTED_MAX).collect();
    let mut out = String::with_capacity(name.len());
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.') {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

/// The counter of an event.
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
        assert_eq!(encoded("Pi (Rust)/1.0"), "Pi%20%28Rust%29%2F1.0");
        assert_eq!(encoded(&"x".repeat(1 << 20)).len(), 200);
    }
}
