//! Assigns virtual IPs and overlay IPs, and keeps published ports unique.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use mesos_discovery::{PublishedPort, Subnet};
use serde::{Deserialize, Serialize};

use super::{ManagedService, Services};
use crate::spec::traefik::check_together;
use crate::spec::{Invalid, PathId, ServiceSpec};

/// A service's virtual IP. It records its subnet, which cannot change while an address is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VirtualIp {
    pub(crate) address: Ipv4Addr,
    subnet: Subnet,
}

/// The position of the next search for a free address. Rotating through the subnet keeps a freed address unused while an agent with an old
/// table may still route to it.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct AddressCursor {
    last_assigned: Option<Ipv4Addr>,
    #[serde(skip)]
    is_dirty: bool,
}

impl AddressCursor {
    /// Takes the next `n` addresses of `subnet` that are not `used`, or as many as there are.
    fn take(&mut self, n: usize, subnet: Subnet, used: &BTreeSet<Ipv4Addr>) -> Vec<Ipv4Addr> {
        let last = self.last_assigned.unwrap_or(subnet.network());
        let after = subnet.hosts().filter(|address| *address > last);
        let before = subnet.hosts().filter(|address| *address <= last);
        let taken = Vec::from_iter(after.chain(before).filter(|address| !used.contains(address)).take(n));
        if let Some(address) = taken.last() {
            self.last_assigned = Some(*address);
            self.is_dirty = true;
        }
        taken
    }

    /// Returns whether it has to be stored again.
    pub(super) fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.is_dirty)
    }
}

impl ManagedService {
    /// Returns the specs that are the target or still run, newest first.
    pub(crate) fn live_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        let running = self.instances.values().filter(|it| !it.is_waiting()).map(|it| it.version);
        let versions: BTreeSet<_> = running.chain([self.status.target]).collect();
        versions.into_iter().rev().filter_map(|version| self.versions.get(&version)).map(|it| &**it)
    }

    /// Returns the ports that must answer. An upgrade closes a port only when its last instance has stopped, and opens it beyond
    /// loopback only then, because a port leads to the instances of all versions.
    pub(crate) fn live_ports(&self) -> Vec<PublishedPort> {
        let all =
            || self.live_specs().flat_map(|it| it.template.network.published_ports()).map(|(port, _)| port);
        let key = |it: &PublishedPort| (it.port, it.protocol);
        let (mut seen, private) =
            (BTreeSet::new(), BTreeSet::from_iter(all().filter(|it| it.loopback_only).map(|it| key(&it))));
        let ports = all().filter(|it| seen.insert(key(it)));
        ports.map(|it| PublishedPort { loopback_only: private.contains(&key(&it)), ..it }).collect()
    }
}

impl Services {
    /// Returns a superset of the services that have a virtual IP or publish a port.
    fn addressed(&self) -> impl Iterator<Item = (&PathId, &ManagedService)> {
        self.index.addressed().filter_map(|id| self.all.get_key_value(id))
    }

    /// Returns the subnet that contains all assigned addresses.
    pub(crate) fn subnet(&self) -> Subnet {
        self.addressed().find_map(|(_, it)| it.status.virtual_ip).map_or(self.settings.subnet, |it| it.subnet)
    }

    pub(super) fn used_addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        let members =
            self.addressed().filter_map(|(_, it)| Some((it.status.virtual_ip?.address, &it.instances)));
        members.flat_map(|(own, instances)| instances.values().filter_map(|it| it.overlay_ip).chain([own]))
    }

    /// Gives addresses to the services and instances that are about to be stored.
    pub(super) fn assign_addresses(&mut self) {
        let owners = self.dirty.instances.iter().filter_map(|id| self.owners.get(id));
        let changed: BTreeSet<_> = owners.chain(&self.dirty.services).cloned().collect();
        self.changed.extend(changed.iter().cloned());
        let services = self.dirty.services.iter().filter(|id| {
            self.all
                .get(*id)
                .is_some_and(|it| it.status.virtual_ip.is_none() && it.latest_spec().has_virtual_ip())
        });
        let instances = self.dirty.instances.iter().filter_map(|id| {
            let (owner, instance) = self.instance(id)?;
            let service = self.all.get(owner)?.spec_of(instance);
            (instance.overlay_ip.is_none() && service.has_overlay())
                .then(|| (owner.clone(), Some(id.clone())))
        });
        let wanted: Vec<_> = services.map(|id| (id.clone(), None)).chain(instances).collect();
        if wanted.is_empty() {
            return;
        }
        let subnet = self.subnet();
        let used = self.used_addresses().collect();
        let mut free = self.address_cursor.take(wanted.len(), subnet, &used).into_iter();
        for (id, instance) in wanted {
            let (Some(managed), Some(address)) = (self.all.get_mut(&id), free.next()) else {
                return tracing::error!(service = %id, %subnet, "no address is free; see --services_subnet");
            };
            match instance {
                Some(id) => _ = managed.instances.entry(id).and_modify(|it| it.overlay_ip = Some(address)),
                None => managed.status.virtual_ip = Some(VirtualIp { address, subnet }),
            }
        }
    }

    /// After a restore, gives each service the virtual IP that its running tasks know. Whatever else holds one of the `live`
    /// addresses, which are given with the IDs of their services or instances, gets another.
    pub(super) fn reclaim_addresses(&mut self, live: &BTreeMap<Ipv4Addr, String>) {
        let used: BTreeSet<_> = self.used_addresses().collect();
        let mut free = self.subnet().hosts().rev().filter(|it| !used.contains(it) && !live.contains_key(it));
        let by_holder: BTreeMap<_, _> =
            live.iter().map(|(address, holder)| (holder.as_str(), *address)).collect();
        let mut correct = |holder: &str, address: &mut Ipv4Addr| {
            let right =
                by_holder.get(holder).copied().or_else(|| live.get(address).and_then(|_| free.next()));
            right.is_some_and(|it| std::mem::replace(address, it) != it)
        };
        for (id, managed) in &mut self.all {
            if managed.status.virtual_ip.as_mut().is_some_and(|it| correct(id.as_str(), &mut it.address)) {
                self.dirty.services.insert(id.clone());
            }
            for (id, instance) in &mut managed.instances {
                if instance.overlay_ip.as_mut().is_some_and(|it| correct(id, it)) {
                    self.dirty.instances.insert(id.clone());
                }
            }
        }
    }

    /// Rejects changes that route a host name of another team.
    fn check_host_names(&self, changes: &BTreeMap<PathId, Option<ServiceSpec>>) -> Result<(), Invalid> {
        let hosts = |id, spec: &ServiceSpec| spec.ingress_routes(id).ok().flatten().unwrap_or_default().hosts;
        let changed = || changes.iter().filter_map(|(id, it)| Some((id, it.as_ref()?)));
        let wanted: BTreeMap<_, _> = changed()
            .flat_map(|(id, it)| hosts(id, it).into_iter().map(move |host| (host, it.team(id))))
            .collect();
        let present = self.addressed().take_while(|_| !wanted.is_empty());
        let present = present
            .flat_map(|(id, it)| it.live_specs().chain([&**it.latest_spec()]).map(move |spec| (id, spec)));
        for (id, spec) in present.chain(changed()) {
            let is_taken = |host: &String| wanted.get(host).is_some_and(|team| *team != spec.team(id));
            if let Some(host) = hosts(id, spec).into_iter().find(is_taken) {
                return Err(Invalid::value(
                    "/template/labels",
                    format!("the host name {host} belongs to another team"),
                ));
            }
        }
        Ok(())
    }

    /// Rejects changes after which the routes of a stack would not fit together.
    pub(super) fn check_routes(
        &self,
        changes: &BTreeMap<PathId, Option<ServiceSpec>>,
    ) -> Result<(), Invalid> {
        let stacks = BTreeSet::from_iter(changes.keys().map(PathId::parent));
        let kept =
            self.addressed().filter(|(id, _)| !changes.contains_key(*id) && stacks.contains(&id.parent()));
        let kept = kept.filter_map(|(id, _)| self.spec(id)?.effective(id).ingress_routes(id).ok()?);
        let changed = changes.iter().filter_map(|(id, it)| it.as_ref()?.ingress_routes(id).ok()?);
        check_together(kept.chain(changed))
            .map_err(|error| Invalid::value("/template/labels", error.to_string()))
    }

    /// Rejects changes that publish another service's port, or need more addresses than are free.
    pub(super) fn check_addresses(
        &self,
        changes: &BTreeMap<PathId, Option<ServiceSpec>>,
    ) -> Result<(), Invalid> {
        self.check_host_names(changes)?;
        let (mut ports, mut n_needed) = (BTreeMap::new(), 0);
        // The error does not name the other service, which the client may not be allowed to see.
        let conflict = |id: &PathId, port: PublishedPort| {
            let why = format!(
                "{id} publishes port {port}, which another service publishes too; choose another port"
            );
            Err(Invalid::value("/template/network/ports/*/published", why))
        };
        for (id, service) in changes.iter().filter_map(|(id, it)| Some((id, it.as_ref()?))) {
            for (port, _) in service.template.network.published_ports() {
                if ports.insert((port.port, port.protocol), id).is_some() {
                    return conflict(id, port);
                }
            }
            if service.has_virtual_ip() {
                let old = self.all.get(id).filter(|it| it.status.virtual_ip.is_some());
                n_needed += (1 + service.instances)
                    .saturating_sub(old.map_or(0, |it| 1 + it.latest_spec().instances));
            }
        }
        let others = self.addressed().filter(|(id, it)| !changes.contains_key(*id) && !it.is_being_deleted);
        for (_, other) in others.take_while(|_| !ports.is_empty()) {
            let latest =
                other.latest_spec().template.network.published_ports().into_iter().map(|(port, _)| port);
            for port in latest.chain(other.live_ports()) {
                if let Some(id) = ports.get(&(port.port, port.protocol)) {
                    return conflict(id, port);
                }
            }
        }
        // Half of the subnet stays free for the additional instances of upgrades.
        if n_needed > 0 && self.used_addresses().count() + n_needed > self.subnet().hosts().count() / 2 {
            let why =
                format!("{} has too few free addresses; see the masters' --services_subnet", self.subnet());
            return Err(Invalid::value("/instances", why));
        }
        Ok(())
    }
}
