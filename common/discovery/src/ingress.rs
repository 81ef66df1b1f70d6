//! The routes of all services as the dynamic configuration of Traefik 3. See "HTTP provider" in its reference.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::ServiceTable;

/// One service's part of the configuration. Its names start with its stack's, and the scheduler has checked every value.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Routes {
    /// The entries of `http.routers`.
    pub routers: BTreeMap<String, Value>,
    /// The entries of `http.middlewares`.
    pub middlewares: BTreeMap<String, Value>,
    /// The `loadBalancer` of each entry of `http.services`, without its servers.
    pub services: BTreeMap<String, Value>,
}

/// Returns the configuration, with the published instances as servers.
///
/// Traefik rejects a whole configuration that has an empty section, and then keeps the last one. So none is empty.
pub fn traefik_configuration(table: &ServiceTable) -> Value {
    let mut http = json!({"services": {"none": {"loadBalancer": {"passHostHeader": true}}}});
    for service in table.services.values() {
        let Some(routes) = &service.routes else { continue };
        for (section, entries) in [("routers", &routes.routers), ("middlewares", &routes.middlewares)] {
            entries.iter().for_each(|(name, entry)| http[section][name] = entry.clone());
        }
        for (name, balancer) in &routes.services {
            let urls = service.published_instances().filter_map(|it| it.upstreams.get(name));
            let servers: Vec<_> = urls.map(|url| json!({"url": url})).collect();
            let mut balancer = balancer.as_object().cloned().unwrap_or_default();
            balancer.entry("passhostheader").or_insert(true.into());
            balancer.extend((!servers.is_empty()).then(|| ("servers".to_owned(), servers.into())));
            http["services"][name] = json!({"loadBalancer": balancer});
        }
    }
    json!({"http": http})
}
