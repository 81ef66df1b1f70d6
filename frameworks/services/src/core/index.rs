//! Indexes over the services, so that a change to one service does not visit all the others.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::ManagedService;
use crate::spec::{PathId, ServiceSpec};

/// Sets of services, by role. None of them is empty.
#[derive(Default)]
pub(super) struct ByRole(BTreeMap<String, BTreeSet<PathId>>);

impl ByRole {
    pub(super) fn insert(&mut self, id: &PathId, service: &ServiceSpec) {
        if let Some(role) = service.role() {
            self.0.entry(role.to_owned()).or_default().insert(id.clone());
        }
    }

    pub(super) fn remove(&mut self, id: &PathId) {
        self.0.retain(|_, ids| {
            let was_listed = ids.remove(id);
            !was_listed || !ids.is_empty()
        });
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &BTreeSet<PathId>)> {
        self.0.iter().map(|(role, ids)| (role.as_str(), ids))
    }
}

#[derive(Default)]
pub(super) struct Index {
    /// [`Services::queued`](super::Services::queued), by the role of the target spec.
    pub(super) queued: ByRole,
    /// The services whose latest or target spec has a role, as of the last write to the store.
    by_role: ByRole,
    /// How often the latest specs use each service port.
    service_ports: BTreeMap<u16, usize>,
    /// A superset of the services that have a virtual IP or publish a port.
    addressed: BTreeSet<PathId>,
    /// The services that are one-off services in any of their versions.
    one_offs: BTreeSet<PathId>,
    /// The services that mount a named volume in any of their versions, by its path.
    volume_users: BTreeMap<String, BTreeSet<PathId>>,
}

fn volume_paths<'a>(id: &'a PathId, managed: &'a ManagedService) -> impl Iterator<Item = String> + 'a {
    managed.versions.values().flat_map(|spec| spec.template.volumes.values()).map(|mount| mount.path(id))
}

impl Index {
    /// Adds a service that was loaded or has a new spec.
    pub(super) fn insert(&mut self, id: &PathId, managed: &ManagedService) {
        for port in managed.latest_spec().template.network.service_ports() {
            *self.service_ports.entry(port).or_default() += 1;
        }
        let has_address =
            |it: &ServiceSpec| it.template.network.stack || !it.template.network.published_ports().is_empty();
        if managed.status.virtual_ip.is_some() || managed.versions.values().any(|it| has_address(it)) {
            self.addressed.insert(id.clone());
        }
        if managed.versions.values().any(|spec| spec.mode.is_once()) {
            self.one_offs.insert(id.clone());
        }
        for path in volume_paths(id, managed) {
            self.volume_users.entry(path).or_default().insert(id.clone());
        }
    }

    /// Undoes [`insert`](Self::insert), before a service is removed or gets a new spec.
    pub(super) fn remove(&mut self, id: &PathId, managed: &ManagedService) {
        for port in managed.latest_spec().template.network.service_ports() {
            match self.service_ports.get_mut(&port) {
                Some(n @ 2..) => *n -= 1,
                _ => _ = self.service_ports.remove(&port),
            }
        }
        self.addressed.remove(id);
        self.one_offs.remove(id);
        for path in volume_paths(id, managed) {
            if let Entry::Occupied(mut users) = self.volume_users.entry(path) {
                users.get_mut().remove(id);
                if users.get().is_empty() {
                    users.remove();
                }
            }
        }
    }

    /// Records the current roles of a service. `None` means that it was removed.
    pub(super) fn set_roles(&mut self, id: &PathId, managed: Option<&ManagedService>) {
        self.by_role.remove(id);
        for service in managed.into_iter().flat_map(|it| [it.latest_spec(), it.target_spec()]) {
            self.by_role.insert(id, service);
        }
    }

    pub(super) fn roles(&self) -> impl Iterator<Item = &str> {
        self.by_role.iter().map(|(role, _)| role)
    }

    pub(super) fn n_uses(&self, service_port: u16) -> usize {
        self.service_ports.get(&service_port).copied().unwrap_or(0)
    }

    /// Returns a superset of the one-off services of `stack`.
    pub(super) fn one_offs_within<'a>(&'a self, stack: &'a PathId) -> impl Iterator<Item = &'a PathId> {
        self.one_offs.range::<PathId, _>(stack..).take_while(|id| id.as_str().starts_with(stack.as_str()))
    }

    /// Returns a superset of the services that mount the volume `path`.
    pub(super) fn volume_users(&self, path: &str) -> impl Iterator<Item = &PathId> + use<'_> {
        self.volume_users.get(path).into_iter().flatten()
    }

    pub(super) fn addressed(&self) -> impl Iterator<Item = &PathId> {
        self.addressed.iter()
    }
}
