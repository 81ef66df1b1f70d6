//! What outlives the program: an entry for each service and instance, and some for everything else.

use std::borrow::Cow;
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

#[derive(Serialize, Deserialize)]
struct StoredDeployments<'a> {
    last_version: Moment,
    deployments: Cow<'a, [Deployment]>,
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
                let stored: StoredDeployments<'_> = serde_json::from_str(&value).map_err(wrong)?;
                (services.last_version, services.deployments) =
                    (stored.last_version, stored.deployments.into_owned());
                services.unneeded = stored.unneeded;
            } else if key == GROUPS {
                let stored: StoredGroups = serde_json::from_str(&value).map_err(wrong)?;
                (services.groups, services.removed) = (stored.groups, stored.removed);
                services.drop_overlong_groups();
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
            instance.has_been_healthy = instance.is_running();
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

    /// Older releases stored groups with ids of any length, and reading them overflowed the stack. No service can be in such a
    /// group, so nothing but its settings is lost.
    fn drop_overlong_groups(&mut self) {
        self.groups.retain(|id, _| {
            let is_overlong = id.as_str().len() > PathId::BYTES_MAX;
            if is_overlong {
                tracing::warn!(id = %libprocess::quoted(id), "dropping a stored group: its id is too long");
            }
            self.unstored.groups |= is_overlong;
            !is_overlong
        });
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
                deployments: Cow::Borrowed(&self.deployments),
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
