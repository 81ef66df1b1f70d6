//! The state of each service, as metrics. See `docs/metrics.md`.

use std::collections::BTreeMap;

use libprocess::metrics::segment;

use super::Services;

/// The number of services that have metrics. Tenants control how many there are.
const SERVICES_MAX: usize = 5_000;

impl Services {
    /// Returns the values by name. Takes time linear in the number of instances.
    pub(crate) fn gauges(&self) -> BTreeMap<String, f64> {
        let mut gauges = BTreeMap::new();
        for (id, managed) in self.all.iter().filter(|(_, it)| !it.is_being_deleted).take(SERVICES_MAX) {
            let up = || managed.instances.values().filter(|it| self.is_up(it));
            let requests = || managed.placed_instances().map(|it| &managed.spec_of(it).template.resources);
            let values = [
                ("instances_wanted", managed.status.wanted as f64),
                ("instances_running", up().count() as f64),
                ("instances_healthy", up().filter(|it| it.is_healthy()).count() as f64),
                ("failures", managed.n_failures as f64),
                ("cpus_allocated", requests().fold(0.0, |sum, it| sum + it.cpus)),
                ("mem_allocated", requests().fold(0.0, |sum, it| sum + it.mem)),
            ];
            let id = segment(id.as_str());
            gauges.extend(values.map(|(name, value)| (format!("services/{id}/{name}"), value)));
        }
        gauges
    }
}
