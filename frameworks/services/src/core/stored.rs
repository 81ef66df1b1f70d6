//! Persistence: one store entry per stack, spec, service, instance and unreachable task, plus one for the named volumes and one for the volumes to destroy.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::ids::InstanceId;
use super::instance::Checks;
use super::{Instance, ManagedService, Services, Timestamp};
use crate::spec::PathId;
use mesos_host::{Entry, LoadError};

/// The keys of the shared entries. Services are keyed by their path, instances by their ID.
const UNNEEDED: &str = "unneeded";
const VOLUMES: &str = "volumes";
const SALT: &str = "salt";
const LAST_ADDRESS: &str = "last_address";
/// Precedes the ID of an unreachable task in its key.
const UNREACHABLE_PREFIX: &str = "unreachable#";
/// Follows the ID of a stack in its key.
const STACK_SUFFIX: &str = "#stack";

/// Returns `STACK#/SERVICE#VERSION`. The service's name is empty in a stack of its own.
fn spec_key(stack: &PathId, service: &PathId, version: Timestamp) -> String {
    format!("{stack}#{}#{}", service.as_str().strip_prefix(stack.as_str()).unwrap_or_default(), version.0)
}

fn parse_spec_key(key: &str) -> Option<(PathId, PathId, Timestamp)> {
    let (stack, rest) = key.split_once('#')?;
    let (name, version) = rest.split_once('#')?;
    let id = |text: &str| PathId::resolve(text, &PathId::root()).ok();
    Some((id(stack)?, id(&format!("{stack}{name}"))?, Timestamp(version.parse().ok()?)))
}

/// The keys that have changed since the last write.
#[derive(Default)]
pub(super) struct DirtyKeys {
    pub(super) services: BTreeSet<PathId>,
    pub(super) instances: BTreeSet<InstanceId>,
    pub(super) unreachable: BTreeSet<String>,
    pub(super) stacks: BTreeSet<PathId>,
    /// The stack, the service and the version.
    pub(super) specs: BTreeSet<(PathId, PathId, Timestamp)>,
    pub(super) volumes: bool,
    pub(super) salt: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredInstance<T> {
    service: PathId,
    instance: T,
}

impl Services {
    /// Restores the state from stored entries.
    ///
    /// # Errors
    ///
    /// Returns a message that names the corrupt entry.
    pub(crate) fn load(entries: impl IntoIterator<Item = (String, String)>) -> Result<Services, LoadError> {
        let mut services = Services::default();
        let (mut instances, mut specs) = (Vec::new(), Vec::new());
        for (key, value) in entries {
            let wrong = |source| LoadError::Corrupt { key: key.clone(), source };
            if key == UNNEEDED {
                services.releases = serde_json::from_str(&value).map_err(wrong)?;
            } else if let Some(Ok(id)) =
                key.strip_suffix(STACK_SUFFIX).map(|it| PathId::resolve(it, &PathId::root()))
            {
                services.stacks.insert(id, serde_json::from_str(&value).map_err(wrong)?);
            } else if let Some(place) = parse_spec_key(&key).filter(|_| key.starts_with('/')) {
                specs.push((place, serde_json::from_str(&value).map_err(wrong)?));
            } else if let Some(task_id) = key.strip_prefix(UNREACHABLE_PREFIX) {
                services.unreachable.insert(task_id.to_owned(), serde_json::from_str(&value).map_err(wrong)?);
            } else if key == SALT {
                services.salt = value;
            } else if key == LAST_ADDRESS {
                services.address_cursor = serde_json::from_str(&value).map_err(wrong)?;
            } else if key == VOLUMES {
                services.named_volumes = serde_json::from_str(&value).map_err(wrong)?;
            } else if !key.starts_with('/') {
                instances.push(serde_json::from_str::<StoredInstance<Instance>>(&value).map_err(wrong)?);
            } else if let Ok(id) = PathId::resolve(&key, &PathId::root()) {
                let managed: ManagedService = serde_json::from_str(&value).map_err(wrong)?;
                if managed.versions.is_empty() {
                    return Err(LoadError::MissingSpec { key });
                }
                services.index.insert(&id, &managed);
                services.index.set_roles(&id, Some(&managed));
                services.all.insert(id, managed);
            }
        }
        for ((stack, service, version), spec) in specs {
            if let Some(stack) = services.stacks.get_mut(&stack) {
                stack.insert_spec(service, version, spec);
            }
        }
        if let Some((id, _)) = services.stacks.iter().find(|(_, it)| !it.is_complete()) {
            return Err(LoadError::MissingSpec { key: format!("{id}{STACK_SUFFIX}") });
        }
        for StoredInstance { service, mut instance } in instances {
            instance.checks = Checks::assumed(instance.is_running(), instance.is_stable());
            // An instance without a service is dropped, and killed as an orphan on its next status update.
            if let Some(managed) = services.all.get_mut(&service) {
                services.owners.insert(instance.id.clone(), service);
                managed.instances.insert(instance.id.clone(), instance);
            }
        }
        let unfinished = services.stacks.iter().filter(|(_, it)| !services.is_at_rest(it));
        services.unfinished = unfinished.map(|(id, _)| id.clone()).collect();
        Ok(services)
    }

    /// Returns the entries that have changed since the last call.
    pub(crate) fn take_dirty(&mut self) -> Vec<Entry> {
        self.assign_addresses();
        let dirty = std::mem::take(&mut self.dirty);
        dirty.services.iter().for_each(|id| self.index.set_roles(id, self.all.get(id)));
        let service = |id: PathId| {
            (id.to_string(), self.all.get(&id).and_then(|managed| serde_json::to_string(managed).ok()))
        };
        let mut entries: Vec<Entry> = dirty.services.into_iter().map(service).collect();
        for id in dirty.instances {
            let owner = self.owners.get(&id);
            let stored = owner.and_then(|service| {
                let instance = self.all.get(service)?.instances.get(&id)?;
                serde_json::to_string(&StoredInstance { service: service.clone(), instance }).ok()
            });
            entries.push((id.to_string(), stored));
        }
        for task_id in dirty.unreachable {
            let stored = self.unreachable.get(&task_id).and_then(|it| serde_json::to_string(it).ok());
            entries.push((format!("{UNREACHABLE_PREFIX}{task_id}"), stored));
        }
        for id in dirty.stacks {
            let stored = self.stacks.get(&id).and_then(|it| serde_json::to_string(it).ok());
            entries.push((format!("{id}{STACK_SUFFIX}"), stored));
        }
        for (stack, service, version) in dirty.specs {
            let spec = self.stacks.get(&stack).and_then(|it| it.spec_at(&service, version));
            entries.push((
                spec_key(&stack, &service, version),
                spec.and_then(|it| serde_json::to_string(it).ok()),
            ));
        }
        if self.releases.take_dirty() {
            entries.push((UNNEEDED.to_owned(), serde_json::to_string(&self.releases).ok()));
        }
        entries.extend(dirty.salt.then(|| (SALT.to_owned(), Some(self.salt.clone()))));
        if self.address_cursor.take_dirty() {
            entries.push((LAST_ADDRESS.to_owned(), serde_json::to_string(&self.address_cursor).ok()));
        }
        if dirty.volumes {
            entries.push((VOLUMES.to_owned(), serde_json::to_string(&self.named_volumes).ok()));
        }
        entries
    }
}
