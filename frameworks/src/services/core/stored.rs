//! What outlives the program: an entry for each service and instance, and some for everything else.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Deployment, Group, Instance, Managed, Moment, Services, groups, volumes};
use crate::host::Entry;
use crate::services::definition::PathId;

/// The entries for everything else. Those of services have their path, those of instances their id.
const DEPLOYMENTS: &str = "deployments";
const GROUPS: &str = "groups";

/// What has changed and is not stored yet.
#[derive(Default)]
pub(super) struct Unstored {
    pub(super) services: BTreeSet<PathId>,
    pub(super) instances: BTreeSet<String>,
    pub(super) deployments: bool,
    pub(super) groups: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredInstance<T> {
    service: PathId,
    instance: T,
}

#[derive(Default, Serialize, Deserialize)]
struct StoredDeployments {
    last_version: Moment,
    deployments: Vec<Deployment>,
    unneeded: BTreeMap<String, volumes::Unneeded>,
}

#[derive(Default, Serialize, Deserialize)]
struct StoredGroups {
    groups: BTreeMap<PathId, Group>,
    removed: Vec<groups::Removed>,
}

impl Services {
    /// What was stored.
    ///
    /// # Errors
    /// The entry that cannot be read, and why.
    pub(in crate::services) fn load(
        entries: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Services, String> {
        let mut services = Services::default();
        let mut instances = Vec::new();
        for (key, value) in entries {
            let wrong = |error: serde_json::Error| format!("the entry `{key}` is damaged: {error}");
            if key == DEPLOYMENTS {
                let stored: StoredDeployments = serde_json::from_str(&value).map_err(wrong)?;
                (services.last_version, services.deployments) = (stored.last_version, stored.deployments);
                services.unneeded = stored.unneeded;
            } else if key == GROUPS {
                let stored: StoredGroups = serde_json::from_str(&value).map_err(wrong)?;
                (services.groups, services.removed) = (stored.groups, stored.removed);
            } else if !key.starts_with('/') {
                instances.push(serde_json::from_str::<StoredInstance<Instance>>(&value).map_err(wrong)?);
            } else if let Ok(id) = PathId::resolve(&key, &PathId::root()) {
                let managed: Managed = serde_json::from_str(&value).map_err(wrong)?;
                if managed.versions.is_empty() {
                    return Err(format!("the entry `{key}` has no definition"));
                }
                services.all.insert(id, managed);
            }
        }
        for StoredInstance { service, mut instance } in instances {
            instance.awaits_check = true;
            instance.tasks.shrink_to_fit();
            // One without a service is ended when its agent tells of it.
            if let Some(managed) = services.all.get_mut(&service) {
                services.owners.insert(instance.id.clone(), service);
                managed.instances.insert(instance.id.clone(), instance);
            }
        }
        services.collect_roles();
        Ok(services)
    }

    /// What has changed since the last call.
    pub(in crate::services) fn take_unstored(&mut self) -> Vec<Entry> {
        let unstored = std::mem::take(&mut self.unstored);
        if !unstored.services.is_empty() {
            self.collect_roles();
        }
        let service = |id: PathId| {
            (id.to_string(), self.all.get(&id).and_then(|managed| serde_json::to_string(managed).ok()))
        };
        let mut entries: Vec<Entry> = unstored.services.into_iter().map(service).collect();
        for id in unstored.instances {
            let owner = self.owners.get(&id);
            let stored = owner.and_then(|service| {
                let instance = self.all.get(service)?.instances.get(&id)?;
                serde_json::to_string(&StoredInstance { service: service.clone(), instance }).ok()
            });
            entries.push((id, stored));
        }
        if unstored.deployments {
            let stored = StoredDeployments {
                last_version: self.last_version,
                deployments: self.deployments.clone(),
                unneeded: self.unneeded.clone(),
            };
            entries.push((DEPLOYMENTS.to_owned(), serde_json::to_string(&stored).ok()));
        }
        if unstored.groups {
            let stored = StoredGroups { groups: self.groups.clone(), removed: self.removed.clone() };
            entries.push((GROUPS.to_owned(), serde_json::to_string(&stored).ok()));
        }
        entries
    }
}
