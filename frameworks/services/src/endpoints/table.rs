//! Builds the service table from the scheduler's state, and tracks which changes the agents have confirmed.

use std::collections::{BTreeMap, BTreeSet};

use mesos_discovery as table;
use mesos_discovery::{Protocol, PublishedPort, Revision, StackMember, TableStatus, Target, VersionedTable};

use crate::core::{Instance, InstanceId, ManagedService, Services, Stack, assigned_ports};
use crate::responses::ServiceAddresses;
use crate::spec::PathId;

/// The original of the service table.
#[derive(Default)]
pub(crate) struct Publication {
    pub(crate) versioned: VersionedTable,
    /// The master's latest reply.
    pub(crate) status: TableStatus,
    /// The routed services, each with the revision of its latest change.
    routed: BTreeMap<PathId, Option<Revision>>,
    /// The services whose HTTP routes the ingress may lack, each with the revision that has added, changed or removed them.
    route_changes: BTreeMap<PathId, Option<Revision>>,
    /// The services that have closed a port, each with that revision, until it is confirmed.
    port_closures: BTreeMap<PathId, Option<Revision>>,
    /// A change may move a port between services. The old service keeps it until its last instance has stopped.
    port_owners: BTreeMap<(u16, Protocol), PathId>,
    waiting_for_ports: BTreeSet<PathId>,
    /// Withdrawn instances, each with the revision that agents must have, if agents route to it.
    withdrawals: BTreeMap<InstanceId, Option<Revision>>,
}

/// Whether a change of HTTP routes has reached the ingress, and the closing of a port has reached the agents.
#[derive(Debug, PartialEq)]
pub(crate) enum RouteState {
    Applied,
    Pending,
    /// The text says why not.
    Stale(String),
}

impl Publication {
    /// Starts the revisions. Withdrawals are tracked from the next update on.
    pub(crate) fn begin(&mut self, epoch: u64) {
        self.versioned.begin_epoch(epoch);
        let revision = self.versioned.revision();
        let changes = self.route_changes.values_mut().chain(self.port_closures.values_mut());
        self.routed.values_mut().chain(changes).for_each(|it| *it = revision);
    }

    /// Rebuilds the entries of the `changed` services, and returns the IDs of the entries that differ.
    pub(crate) fn update(&mut self, services: &Services, changed: &BTreeSet<PathId>) -> Vec<String> {
        let mut differing = Vec::new();
        // After a failover, the ingress may still have routes that an earlier revision has removed.
        let first = self.versioned.table().services.is_empty().then_some(&services.stacks);
        let routed = first.into_iter().flatten().filter(|(_, it)| has_had_routes(it));
        self.route_changes.extend(routed.map(|(id, _)| (id.clone(), self.versioned.revision())));
        changed.iter().for_each(|id| differing.extend(self.update_one(id, services)));
        for id in std::mem::take(&mut self.waiting_for_ports) {
            differing.extend(self.update_one(&id, services));
        }
        differing
    }

    fn update_one(&mut self, id: &PathId, services: &Services) -> Option<String> {
        let managed = services.all.get(id);
        let old = self.versioned.table().services.get(id.as_str());
        for port in old.iter().flat_map(|it| &it.published) {
            self.port_owners.remove(&(port.port, port.protocol));
        }
        let old_routes = old.and_then(|it| it.routes.clone());
        let old_ports = old.map(|it| it.published.clone()).unwrap_or_default();
        let mut ports = managed.map(ManagedService::live_ports).unwrap_or_default();
        ports.retain(|it| {
            let is_own = *self.port_owners.entry((it.port, it.protocol)).or_insert_with(|| id.clone()) == *id;
            self.waiting_for_ports.extend((!is_own).then(|| id.clone()));
            is_own
        });
        let closes_port = old_ports.iter().any(|it| !ports.contains(it));
        let entry = managed
            .map(|it| table::Service { images: services.pinned_digests(id), ..service_entry(id, it, ports) });
        let has_changed = self.versioned.set_service(id.as_str(), entry.as_ref());
        if entry.as_ref().and_then(|it| it.routes.as_ref()) != old_routes.as_ref() {
            self.route_changes.insert(id.clone(), self.versioned.revision());
        }
        if closes_port {
            self.port_closures.insert(id.clone(), self.versioned.revision());
        }
        let (is_routed, revision) = (entry.is_some_and(|it| it.is_routed()), self.versioned.revision());
        if !is_routed {
            self.routed.remove(id);
        } else if has_changed {
            self.routed.insert(id.clone(), revision);
        }
        let instances =
            managed.filter(|_| revision.is_some()).into_iter().flat_map(|it| it.instances.values());
        for instance in instances.filter(|it| it.is_withdrawn()) {
            self.withdrawals.entry(instance.id.clone()).or_insert(revision.filter(|_| is_routed));
        }
        has_changed.then(|| id.to_string())
    }

    /// Records the master's reply.
    pub(crate) fn set_status(&mut self, status: TableStatus) {
        self.status = status;
        let mut closures = std::mem::take(&mut self.port_closures);
        closures.retain(|_, revision| !self.is_settled(*revision));
        self.port_closures = closures;
        if self.status.stale_ingress.is_none() {
            let mut changes = std::mem::take(&mut self.route_changes);
            changes.retain(|_, revision| !self.is_settled(*revision));
            self.route_changes = changes;
        }
    }

    /// Returns whether the ingress has the HTTP routes of `stack`, and whether no route or port that the stack has removed still
    /// answers.
    pub(crate) fn routes_of(&self, stack: &PathId) -> RouteState {
        let routes = || self.route_changes.iter().filter(|(id, _)| id.is_in_stack(stack));
        let ports = self.port_closures.iter().filter(|(id, _)| id.is_in_stack(stack));
        if routes().chain(ports).any(|(_, revision)| !self.is_settled(*revision)) {
            return RouteState::Pending;
        }
        let ingress = self.status.stale_ingress.as_ref().filter(|_| routes().next().is_some());
        ingress.map_or(RouteState::Applied, |it| RouteState::Stale(it.to_string()))
    }

    /// Returns the withdrawn instances to which no agent routes any more.
    pub(crate) fn take_withdrawals(&mut self) -> Vec<InstanceId> {
        let all = std::mem::take(&mut self.withdrawals).into_iter();
        let (done, waiting): (BTreeMap<_, _>, _) =
            all.partition(|(_, it)| it.is_none() || self.is_settled(*it));
        self.withdrawals = waiting;
        done.into_keys().collect()
    }

    /// Returns whether the agents have applied `revision`, or never will.
    pub(crate) fn is_settled(&self, revision: Option<Revision>) -> bool {
        self.status.refusal.is_some()
            || self.status.confirmed.zip(revision).is_some_and(|(own, it)| own.includes(it))
    }

    /// Returns the addresses of the routed services.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = (&PathId, ServiceAddresses)> {
        self.routed.keys().filter_map(|id| Some((id, self.addresses_of(id)?)))
    }

    pub(crate) fn addresses_of(&self, id: &PathId) -> Option<ServiceAddresses> {
        let (revision, entry) = (self.routed.get(id)?, self.versioned.table().services.get(id.as_str())?);
        let refusal = self.status.refusal.map(|it| it.to_string());
        let stale =
            self.status.stale_ingress.as_ref().filter(|_| entry.routes.is_some()).map(ToString::to_string);
        Some(ServiceAddresses {
            id: id.to_string(),
            ports: entry.published.clone(),
            stack: entry.stack.clone().filter(|it| !it.networks.is_empty()),
            is_pending: !self.is_settled(*revision) || self.waiting_for_ports.contains(id),
            failure: refusal.or(stale).or_else(|| self.status.failures.get(id.as_str()).cloned()),
        })
    }
}

fn has_had_routes(stack: &Stack) -> bool {
    stack.revisions().iter().flat_map(|it| stack.specs_of(it)).any(|(_, it)| it.written.has_ingress_routes())
}

fn service_entry(id: &PathId, managed: &ManagedService, published: Vec<PublishedPort>) -> table::Service {
    // The names exist before a deployment reaches the service, because other services resolve them when they start.
    let specs = Vec::from_iter([&**managed.latest_spec()].into_iter().chain(managed.live_specs()));
    let networks: Vec<_> = specs.iter().map(|it| &it.template.network).collect();
    let mut memberships: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (network, aliases) in
        managed.live_specs().chain([&**managed.latest_spec()]).flat_map(|it| it.networks(id))
    {
        memberships.entry(network).or_default().extend(aliases);
    }
    let name = id.parts().next_back().unwrap_or_default();
    let aliases: BTreeSet<_> =
        networks.iter().flat_map(|it| &it.aliases).map(String::as_str).filter(|it| *it != name).collect();
    let ports = managed.latest_spec().template.network.ports.iter();
    let instances = managed.instances.values().filter(|it| !it.is_waiting());
    table::Service {
        team: managed.latest_spec().team(id).map(str::to_owned),
        routes: managed.target_spec().ingress_routes(id).ok().flatten().map(|it| it.routes),
        stack: managed.status.virtual_ip.filter(|_| specs.iter().any(|it| it.has_virtual_ip())).map(|it| {
            StackMember {
                stack: id.parent().to_string(),
                names: [name].into_iter().chain(aliases).map(str::to_owned).collect(),
                virtual_ip: it.address,
                networks: memberships,
                // Not for the instances of a spec that a member has written.
                is_ingress: networks.iter().all(|it| it.ingress),
            }
        }),
        extra_hosts: networks.iter().rev().flat_map(|it| it.extra_hosts.clone()).collect(),
        name_servers: managed.target_spec().template.network.name_servers.clone(),
        ports: ports
            .map(|it| table::Port { name: it.name.clone(), protocols: it.protocol.iter().collect() })
            .collect(),
        published,
        images: BTreeSet::new(),
        instances: instances.map(|it| (it.id.to_string(), instance_entry(id, it, managed))).collect(),
    }
}

fn instance_entry(id: &PathId, instance: &Instance, managed: &ManagedService) -> table::Instance {
    let service = managed.spec_of(instance);
    let tasks = instance.task.iter();
    let ports: Vec<_> =
        tasks.flat_map(|task| assigned_ports(&service.template.network, &task.ports)).collect();
    let target = |(it, index): (PublishedPort, usize)| {
        let port = ports.get(index)?;
        Some(Target {
            published: it.port,
            protocol: it.protocol,
            loopback_only: it.loopback_only,
            host_port: port.host,
            container_port: port.internal_port()?,
        })
    };
    let endpoints = super::endpoints(instance, service);
    let overlay_ip = instance.overlay_ip.filter(|_| service.has_overlay());
    let upstream = |(name, (scheme, port))| Some((name, format!("{scheme}://{}:{port}", overlay_ip?)));
    let routes = service.ingress_routes(id).ok().flatten();
    table::Instance {
        upstreams: routes.into_iter().flat_map(|it| it.upstreams).filter_map(upstream).collect(),
        is_internal: service.template.network.is_internal(),
        task_id: endpoints.task_id,
        agent_id: instance.agent_id.to_string(),
        agent_ip: endpoints.agent,
        overlay_ip,
        address: endpoints.address,
        endpoints: endpoints.endpoints.into(),
        targets: service.template.network.published_ports().into_iter().filter_map(target).collect(),
        is_published: managed.is_published(instance),
    }
}
