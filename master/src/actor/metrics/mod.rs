//! The master's counters, gauges and per-framework metrics.

mod frameworks;
mod gauges;

pub(crate) use frameworks::{PerFramework, event_name};
pub(crate) use gauges::{Gauges, install};

/// Returns the prefixes of the metrics that name what the client may not see in the lists.
pub(crate) fn hidden_from(client: &mesos_auth::Permissions) -> Vec<&'static str> {
    use mesos_auth::Action::{ViewFramework, ViewRole};
    const NAMED: [(&str, &[mesos_auth::Action]); 5] = [
        ("frameworks/", &[ViewFramework]),
        ("master/frameworks/", &[ViewFramework, ViewRole]),
        ("allocator/mesos/roles/", &[ViewRole]),
        ("allocator/mesos/offer_filters/roles/", &[ViewRole]),
        ("allocator/mesos/quota/roles/", &[ViewRole]),
    ];
    let hidden = NAMED.into_iter().filter(|(_, needed)| needed.iter().any(|it| !client.allow(*it, None)));
    hidden.map(|(prefix, _)| prefix).collect()
}
