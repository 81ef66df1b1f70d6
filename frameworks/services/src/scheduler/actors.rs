//! Tells the tasks that have the key of their team's actors how to reach the masters. See [`mesos_api::actors`].
//!
//! That is not part of their specs, because the masters and the CA change while a service stays the same.

use mesos_api::actors::{ACCESS_VARIABLE, Access, KEY_VARIABLE};
use mesos_api::v1::Offer;
use mesos_api::v1::environment::Variable;
use mesos_api::v1::offer::Operation;
use mesos_auth::keyring::Keyring;

#[derive(Default)]
pub(super) struct Settings {
    /// `HOST:PORT,…`
    pub(super) masters: String,
    pub(super) keyring: Option<Keyring>,
}

impl Settings {
    pub(super) fn add_to(&self, operations: &mut [Operation], offer: &Offer) {
        let launches = operations.iter_mut().filter_map(|operation| operation.launch.as_mut());
        for task in launches.flat_map(|launch| &mut launch.task_infos) {
            let Some(environment) = task.command.as_mut().and_then(|command| command.environment.as_mut())
            else {
                continue;
            };
            if environment.variables.iter().any(|variable| variable.name == KEY_VARIABLE) {
                let value = serde_json::json!(self.access(offer)).to_string();
                environment.variables.push(Variable {
                    name: ACCESS_VARIABLE.to_owned(),
                    value: Some(value),
                    ..Variable::default()
                });
            }
        }
    }

    fn access(&self, offer: &Offer) -> Access {
        Access {
            masters: self.masters.clone(),
            ca: self.keyring.as_ref().map(|keyring| keyring.get().authority.anchor().pem().to_owned()),
            role: offer.allocation_info.as_ref().map_or("*", |allocation| allocation.role()).to_owned(),
            ip: offer.url.as_ref().and_then(|url| url.address.ip().parse().ok()),
        }
    }
}
