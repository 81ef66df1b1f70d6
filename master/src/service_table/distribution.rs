//! Decides which agent gets which update of the service table, and when a revision is confirmed. See [`mesos_discovery`].

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use libprocess::{Message, Time, Upid};
use mesos_api::v1::AgentId;
use mesos_discovery::{
    Revision, RouterStatus, Service, StaleIngress, TableStatus, TableUpdate, TunnelVersion, VersionedTable,
};

/// How long an agent may delay a confirmation. It covers a restart of the agent, whose kernel keeps routing meanwhile.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The limit for unanswered updates to all agents. After a failover, each agent needs a snapshot.
const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;

/// What the master knows of an admitted agent.
#[derive(Clone, Copy)]
pub(crate) struct AgentView<'a> {
    pub(crate) hostname: &'a str,
    /// `None` until the agent has reregistered after a failover.
    pub(crate) pid: Option<&'a Upid>,
    /// When the agent connected. `None` while it is absent.
    pub(crate) connected_at: Option<Time>,
}

#[derive(Default)]
struct Router {
    connected_at: Option<Time>,
    /// `None` until the agent has answered on this connection.
    status: Option<RouterStatus>,
    /// From its last status on any connection, because its kernel keeps routing while it is away.
    tunnel_version: Option<TunnelVersion>,
    /// The time and size of the unanswered update.
    in_flight: Option<(Time, usize)>,
    /// Set after [`TIMEOUT`], so that a dead agent delays only one confirmation.
    is_skipped: bool,
    /// Whether an update has timed out on this connection.
    is_silent: bool,
}

impl Router {
    fn has_applied(&self, revision: Option<Revision>) -> bool {
        let applied = self.status.as_ref().and_then(|it| it.applied);
        applied.zip(revision).is_some_and(|(applied, revision)| applied.includes(revision))
    }
}

/// A revision of the scheduler's table that is confirmed when the agents have applied `routed`.
struct Unconfirmed {
    received: Option<Revision>,
    routed: Option<Revision>,
    since: Time,
}

/// The leading master's copy of the service table, and each agent's progress.
#[derive(Default)]
pub(crate) struct Distribution {
    all: VersionedTable,
    /// The services that agents need.
    routed: VersionedTable,
    routers: BTreeMap<AgentId, Router>,
    unconfirmed: VecDeque<Unconfirmed>,
    confirmed: Option<Revision>,
}

impl Distribution {
    /// Returns the replica of the scheduler's table.
    pub(crate) fn all(&self) -> &VersionedTable {
        &self.all
    }

    /// Returns whether any agent needs a table, or still has one.
    pub(crate) fn concerns_agents(&self) -> bool {
        !self.routed.table().services.is_empty() || !self.routers.is_empty()
    }

    /// Applies the scheduler's update.
    pub(crate) fn receive(&mut self, update: TableUpdate, now: Time, new_epoch: impl FnOnce() -> u64) {
        let before = self.all.revision();
        let changed = self.all.apply(update);
        if self.all.revision() == before {
            return;
        }
        if before.is_none() {
            self.routed.begin_epoch(new_epoch());
        }
        let table = self.all.table();
        self.routed.set_owner(&table.framework_id, table.subnet, table.tunnel_key);
        for id in changed {
            self.routed.set_service(&id, table.services.get(&id).and_then(Service::for_agents).as_deref());
        }
        self.unconfirmed.push_back(Unconfirmed {
            received: self.all.revision(),
            routed: self.routed.revision(),
            since: now,
        });
    }

    /// Records an agent's status.
    pub(crate) fn acknowledge(&mut self, agent: AgentId, connected_at: Time, status: RouterStatus) {
        let router = Router {
            connected_at: Some(connected_at),
            tunnel_version: Some(status.tunnel_version),
            status: Some(status.bounded()),
            ..Router::default()
        };
        self.routers.insert(agent, router);
    }

    /// Tells the agents which host users belong to which team.
    pub(crate) fn set_teams(&mut self, teams: BTreeMap<String, mesos_discovery::TeamUsers>) {
        self.routed.set_teams(teams);
    }

    /// Returns the encoded updates to send, and the reply to the scheduler.
    pub(crate) fn advance(
        &mut self,
        agents: &BTreeMap<&AgentId, AgentView<'_>>,
        now: Time,
    ) -> (Vec<(Upid, Bytes)>, TableStatus) {
        // Agents keep their tables until the scheduler has sent a snapshot.
        if self.all.revision().is_none() {
            return (Vec::new(), TableStatus::default());
        }
        self.track(agents);
        let updates = self.updates(agents, now);
        self.confirm(now);
        let status = TableStatus {
            received: self.all.revision(),
            confirmed: self.confirmed,
            failures: self.failures(agents),
            stale_ingress: self.stale_ingress(agents),
            refusal: None,
        };
        (updates, status)
    }

    fn is_silent(&self, agent: &AgentId) -> bool {
        self.routers.get(agent).is_none_or(|it| it.is_skipped)
    }

    fn track(&mut self, agents: &BTreeMap<&AgentId, AgentView<'_>>) {
        self.routers.retain(|id, _| agents.contains_key(id));
        let services = &self.routed.table().services;
        if services.is_empty() {
            return self.routers.retain(|_, it| !it.is_skipped && !it.has_applied(self.routed.revision()));
        }
        for id in agents.keys() {
            self.routers.entry(AgentId::clone(id)).or_default();
        }
        // An agent that is unreachable from the master may still serve its instances.
        let with_instances =
            services.values().flat_map(|it| it.instances.values()).filter_map(|it| it.agent_ip);
        let all =
            agents.values().filter_map(|it| Some(it.pid?.address().ip())).chain(with_instances).collect();
        let is_partial = agents.values().any(|agent| agent.pid.is_none());
        self.routed.set_agents(all, is_partial, self.common_tunnel_version());
    }

    /// Returns the newest format that all agents understand, or `None` if an agent that has not answered may lower it.
    fn common_tunnel_version(&self) -> Option<TunnelVersion> {
        let lowest = self.routers.values().filter_map(|router| router.tunnel_version).min()?;
        let have_all_answered = self.routers.values().all(|router| router.tunnel_version.is_some());
        (have_all_answered || lowest < TunnelVersion::CURRENT).then_some(lowest)
    }

    fn updates(&mut self, agents: &BTreeMap<&AgentId, AgentView<'_>>, now: Time) -> Vec<(Upid, Bytes)> {
        let latest = self.routed.revision();
        let mut n_bytes: usize = self.routers.values().filter_map(|it| Some(it.in_flight?.1)).sum();
        let (mut updates, mut encoded) = (Vec::new(), BTreeMap::new());
        for (id, router) in &mut self.routers {
            let Some(agent) = agents.get(id) else { continue };
            if router.in_flight.take_if(|(sent, _)| *sent + TIMEOUT <= now).is_some() {
                (router.status, router.is_silent) = (None, true);
            }
            let Some(pid) = agent.connected_at.and(agent.pid) else { continue };
            if router.connected_at != agent.connected_at {
                let tunnel_version = router.tunnel_version;
                *router = Router { connected_at: agent.connected_at, tunnel_version, ..Router::default() };
            }
            if router.in_flight.is_some() || router.has_applied(latest) || n_bytes > IN_FLIGHT_BYTES_MAX {
                continue;
            }
            // An empty update asks for the status, so no snapshot goes to an agent that does not need or know it.
            let base = router.status.as_ref().map_or(latest, |it| it.applied);
            let base = base.filter(|base| latest.is_some_and(|it| it.includes(*base)));
            let body: &Bytes = match encoded.entry(base) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let mut body = Vec::new();
                    let Ok(()) = self.routed.update_since(base).encode(&mut body) else { continue };
                    entry.insert(Bytes::from(body))
                }
            };
            n_bytes += body.len();
            router.in_flight = Some((now, body.len()));
            updates.push((pid.clone(), body.clone()));
        }
        updates
    }

    fn confirm(&mut self, now: Time) {
        while let Some(next) = self.unconfirmed.front() {
            for router in
                self.routers.values_mut().filter(|it| !it.is_skipped && !it.has_applied(next.routed))
            {
                if now < next.since + TIMEOUT {
                    return;
                }
                router.is_skipped = true;
            }
            self.confirmed = next.received;
            self.unconfirmed.pop_front();
        }
    }

    /// Returns why an ingress may lack the confirmed table. While some of its instances are published, the others get no traffic,
    /// and do not count.
    fn stale_ingress(&self, agents: &BTreeMap<&AgentId, AgentView<'_>>) -> Option<StaleIngress> {
        let services = self.all.table().services.values();
        services.filter(|it| it.stack.as_ref().is_some_and(|it| it.is_ingress)).find_map(|ingress| {
            // An instance on a lost agent leaves the table, but may still serve.
            if ingress.instances.is_empty() {
                return Some(StaleIngress::NoInstance);
            }
            let has_published = ingress.published_instances().next().is_some();
            ingress.instances.values().filter(|it| it.is_published || !has_published).find_map(|it| {
                let id = AgentId::from(it.agent_id.as_str());
                let host = agents.get(&id).map_or(id.as_str(), |it| it.hostname);
                self.is_silent(&id).then(|| StaleIngress::Agent(host.to_owned()))
            })
        })
    }

    /// Describes the first failure of each service. An absent agent is reported as a problem of its own.
    fn failures(&self, agents: &BTreeMap<&AgentId, AgentView<'_>>) -> BTreeMap<String, String> {
        let services = &self.routed.table().services;
        let (mut found, mut silent) = (BTreeMap::new(), Vec::new());
        for (id, router) in &self.routers {
            let Some(agent) = agents.get(id).filter(|it| it.connected_at.is_some()) else { continue };
            let reported =
                router.status.iter().flat_map(|it| &it.failures).map(|it| (&it.service, &*it.reason));
            silent.extend(router.is_silent.then_some(agent.hostname));
            for (service, reason) in reported.collect::<BTreeMap<_, _>>() {
                found.entry(service).or_insert((agent.hostname, reason, 0usize)).2 += 1;
            }
        }
        if let Some(&host) = silent.first() {
            let reason = "the agent does not confirm its routes; it may need an upgrade";
            for (service, _) in services.iter().filter(|(_, it)| it.is_routed()) {
                found.entry(service).or_insert((host, reason, 0)).2 += silent.len();
            }
        }
        let known = found.into_iter().filter(|(service, _)| services.contains_key(*service));
        known
            .map(|(service, (host, reason, n_agents))| match n_agents {
                1 => (service.clone(), format!("on {host}: {reason}")),
                _ => (service.clone(), format!("on {host} and {} more: {reason}", n_agents - 1)),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use mesos_discovery::{Protocol, PublishedPort, Service};

    use super::*;

    #[derive(Default)]
    struct Fixture {
        scheduler: VersionedTable,
        master: Distribution,
        agents: [VersionedTable; 2],
        tunnel_versions: [TunnelVersion; 2],
        now: Time,
        n_sent: usize,
    }

    impl Fixture {
        fn new() -> Fixture {
            let mut fixture = Fixture::default();
            fixture.scheduler.begin_epoch(1);
            fixture
        }

        fn publish(&mut self, port: Option<u16>) {
            let port = port.map(|port| PublishedPort {
                port,
                protocol: Protocol::Tcp,
                loopback_only: false,
                local_only: false,
            });
            self.scheduler.set_service(
                "/web",
                Some(&Service { published: Vec::from_iter(port), ..Service::default() }),
            );
        }

        /// Runs a few rounds, in which only the first `n_answering` agents get their messages.
        fn exchange(&mut self, n_answering: usize) -> TableStatus {
            let ids = ["a", "b"].map(AgentId::from);
            let pids = [0u16, 1].map(|n| Upid::new("slave(1)", ([10, 0, 0, 1], n).into()));
            let agents = (ids.iter().zip(&pids))
                .map(|(id, pid)| {
                    (id, AgentView { hostname: id.as_str(), pid: Some(pid), connected_at: Some(Time::EPOCH) })
                })
                .collect();
            self.master.receive(self.scheduler.update_since(self.master.all.revision()), self.now, || {
                self.n_sent as u64
            });
            loop {
                let (updates, status) = self.master.advance(&agents, self.now);
                if updates.is_empty() {
                    return status;
                }
                for (pid, body) in updates {
                    self.n_sent += 1;
                    let n = usize::from(pid.address().port());
                    if n < n_answering {
                        self.agents[n].apply(TableUpdate::decode(&body).unwrap());
                        self.report(n);
                    } else if self.agents[n].revision().is_none() {
                        assert!(!String::from_utf8_lossy(&body).contains("/web"), "it has never answered");
                    }
                }
            }
        }

        fn report(&mut self, n: usize) {
            let status = RouterStatus {
                applied: self.agents[n].revision(),
                failures: Vec::new(),
                tunnel_version: self.tunnel_versions[n],
            };
            self.master.acknowledge(["a", "b"][n].into(), Time::EPOCH, status);
        }
    }

    #[test]
    fn agents_get_nothing_without_a_routed_service() {
        let mut it = Fixture::new();
        it.publish(None);
        assert_eq!(it.exchange(2).confirmed, it.scheduler.revision());
        assert_eq!(it.n_sent, 0);
    }

    #[test]
    fn agents_use_a_new_tunnel_format_once_all_understand_it() {
        let mut fixture = Fixture::new();
        fixture.tunnel_versions[0] = TunnelVersion::CURRENT;
        fixture.publish(Some(80));
        fixture.exchange(2);
        assert_eq!(fixture.agents[0].table().tunnel_version, Some(TunnelVersion::default()));

        // The next leader hears only from the upgraded agent.
        fixture.master = Distribution::default();
        fixture.agents[1] = VersionedTable::default();
        fixture.exchange(1);
        assert_eq!(fixture.agents[0].table().tunnel_version, Some(TunnelVersion::default()));

        fixture.tunnel_versions[1] = TunnelVersion::CURRENT;
        fixture.report(1);
        fixture.exchange(2);
        assert_eq!(fixture.agents[0].table().tunnel_version, Some(TunnelVersion::CURRENT));
    }

    #[test]
    fn a_silent_agent_delays_one_confirmation_and_catches_up() {
        let mut it = Fixture::new();
        it.publish(Some(80));
        assert_eq!(it.exchange(1).confirmed, None);
        it.now += TIMEOUT;
        let status = it.exchange(1);
        assert_eq!(status.confirmed, it.scheduler.revision());
        assert!(status.failures["/web"].starts_with("on b: "));
        it.publish(Some(81));
        assert_eq!(it.exchange(1).confirmed, it.scheduler.revision());
        it.now += TIMEOUT;
        assert!(it.exchange(2).failures.is_empty());
        assert_eq!(it.agents[1].table().services, it.scheduler.table().services);
    }

    #[test]
    fn an_ingress_is_stale_until_its_agent_has_the_table() {
        let mut it = Fixture::new();
        let in_stack = |is_ingress| {
            let member = mesos_discovery::StackMember {
                stack: "/s".to_owned(),
                names: Vec::new(),
                networks: BTreeMap::new(),
                virtual_ip: [198, 19, 0, 1].into(),
                is_ingress,
            };
            Service { stack: Some(member), ..Service::default() }
        };
        let instance = mesos_discovery::Instance { agent_id: "a".to_owned(), ..Default::default() };
        let ingress = Service { instances: [("i".to_owned(), instance)].into(), ..in_stack(true) };
        it.scheduler.set_service("/ingress", Some(&ingress));
        it.exchange(2);
        let web = Service { routes: Some(Default::default()), ..in_stack(false) };
        it.scheduler.set_service("/web", Some(&web));
        assert_eq!(it.exchange(0).stale_ingress, None);
        it.now += TIMEOUT;
        assert_eq!(it.exchange(0).stale_ingress, Some(StaleIngress::Agent("a".to_owned())));
        it.now += TIMEOUT;
        assert_eq!(it.exchange(2).stale_ingress, None);
        let (_, without_agents) = it.master.advance(&BTreeMap::new(), it.now);
        assert!(without_agents.stale_ingress.is_some(), "an unreachable agent");
    }

    #[test]
    fn an_agent_that_missed_the_last_removal_is_cleaned_up_by_the_next_leader() {
        let mut it = Fixture::new();
        it.publish(Some(80));
        it.exchange(2);
        it.publish(None);
        it.exchange(1);
        it.master = Distribution::default();
        it.report(1);
        it.exchange(2);
        assert!(it.agents.iter().all(|it| it.table().services.is_empty()));
        assert!(!it.master.concerns_agents());
    }
}
