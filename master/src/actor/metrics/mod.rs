//! The master's counters, gauges and per-framework metrics.

mod frameworks;
mod gauges;

use mesos_api::usage::Group;

pub(crate) use frameworks::{PerFramework, event_name};
pub(crate) use gauges::{Gauges, install};

/// The components of names that are labels for Prometheus.
pub(crate) const LABELS: [&str; 6] = [
    "master/frameworks/{framework}/{framework_id}",
    "master/problems/{kind}",
    "master/notices/{kind}",
    "services/{service}/problems/{kind}",
    Group::SERVICE.pattern,
    Group::QUEUE_ROLE.pattern,
];

/// Returns the prefixes of the metrics that name what the client may not see in the lists.
pub(crate) fn hidden_from(client: &mesos_auth::Permissions) -> Vec<&'static str> {
    use mesos_auth::Action::{ViewFramework, ViewRole, ViewTask};
    if client.is_monitor() {
        return Vec::new();
    }
    const NAMED: [(&str, &[mesos_auth::Action]); 7] = [
        (Group::SERVICE.prefix, &[ViewTask]),
        (Group::QUEUE_ROLE.prefix, &[ViewRole]),
        ("frameworks/", &[ViewFramework]),
        ("master/frameworks/", &[ViewFramework, ViewRole]),
        ("allocator/mesos/roles/", &[ViewRole]),
        ("allocator/mesos/offer_filters/roles/", &[ViewRole]),
        ("allocator/mesos/quota/roles/", &[ViewRole]),
    ];
    let hidden = NAMED.into_iter().filter(|(_, needed)| needed.iter().any(|it| !client.allow(*it, None)));
    hidden.map(|(prefix, _)| prefix).collect()
}
