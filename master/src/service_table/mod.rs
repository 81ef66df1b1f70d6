//! Relays the service table from the services scheduler to agents and other masters. See [`mesos_discovery`].

mod distribution;

use std::collections::BTreeMap;

use bytes::Bytes;
use distribution::{AgentView, Distribution};
use libprocess::daemon::DaemonContext;
use libprocess::{Context, Message, Peer, Process, Upid};
use mesos_api::problems::reported_workloads;
use mesos_api::team_ids::TeamIds;
use mesos_auth::{AuthPolicy, Permissions};
use mesos_discovery::{Refusal, RouterStatus, TableRequest, TableStatus, TableUpdate, TeamUsers};

use crate::{LocalMaster, Snapshot};

/// With more waiting reports than this, the actor does not wait for the scheduler's next update.
const REPORT_BYTES_MAX: usize = 4 << 20;
/// What a report takes in addition to its body.
const REPORT_OVERHEAD: usize = 256;

pub(crate) struct ServiceTable {
    master: LocalMaster,
    security: AuthPolicy,
    /// The ID of the master in whose term `distribution` was received.
    term: String,
    distribution: Distribution,
    /// The latest [`RouterStatus`] of each sender, encoded. It is applied with the next snapshot, which says who is an agent.
    reports: BTreeMap<Upid, (Upid, Bytes)>,
    n_report_bytes: usize,
}

impl Process for ServiceTable {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_raw(TableUpdate::name(), |_, from, _, body, ctx| {
            let from = from.clone();
            ctx.run_async(async |this, ctx| this.table_update(from, body, ctx).await);
        });
        ctx.install_from(|_, from, request, ctx| {
            let from = from.clone();
            ctx.run_async(async |this, ctx| this.table_request(from, request, ctx).await);
        });
        ctx.open_to(&[Peer::Member], |ctx| ctx.install_raw(RouterStatus::name(), Self::router_status));
    }
}

impl ServiceTable {
    pub(crate) fn new(master: LocalMaster, security: AuthPolicy) -> ServiceTable {
        ServiceTable {
            master,
            security,
            term: String::new(),
            distribution: Distribution::default(),
            reports: BTreeMap::new(),
            n_report_bytes: 0,
        }
    }

    /// Applies the waiting reports. Returns a new snapshot, or `None` if this master may not act.
    async fn catch_up(&mut self) -> Option<Snapshot> {
        let reports = std::mem::take(&mut self.reports);
        self.n_report_bytes = 0;
        let cluster = self.master.snapshot().await.ok()?.ok()?;
        if self.term != cluster.master_id() {
            self.term = cluster.master_id().to_owned();
            self.distribution = Distribution::default();
        }
        if !reports.is_empty() {
            self.apply(&reports, &cluster);
        }
        Some(cluster)
    }

    /// Handles an encoded [`TableUpdate`]. The scheduler repeats it at least once a second, so the distribution needs no timer.
    async fn table_update(&mut self, from: Upid, body: Bytes, ctx: &mut Context<Self>) {
        let Some(cluster) = self.catch_up().await else {
            return ctx.send(
                from,
                TableStatus { received: self.distribution.all().revision(), ..Default::default() },
            );
        };
        // The master's own scheduler takes precedence.
        if !from.is_on_same_node(ctx.upid())
            && let Err(refusal) = self.authorize(&from, &cluster)
        {
            return ctx.send(from, TableStatus { refusal: Some(refusal), ..Default::default() });
        }
        match TableUpdate::decode(&body) {
            Ok(update) => self.distribution.receive(update, ctx.now(), || ctx.uuid().as_u64_pair().0),
            Err(error) => return tracing::warn!(%from, %error, "ignoring an invalid service table"),
        }
        let status = self.distribute(&cluster, ctx);
        ctx.send(from, status);
    }

    fn distribute(&mut self, cluster: &Snapshot, ctx: &mut Context<Self>) -> TableStatus {
        let mut agents = BTreeMap::new();
        if self.distribution.concerns_agents() {
            let directory = Permissions::named(self.security.acls.clone(), None).directory();
            let teams = directory.iter().flat_map(|it| &it.teams).map(|(name, team)| {
                let image_ids = TeamIds::nth(team.number).map(TeamIds::on_host);
                (name.clone(), TeamUsers { users: team.all_users().cloned().collect(), image_ids })
            });
            self.distribution.set_teams(teams.collect());
            for (id, info) in &cluster.recovered {
                agents.insert(id, AgentView { hostname: &info.hostname, pid: None, connected_at: None });
            }
            for agent in cluster.agents() {
                let connected_at = (!agent.is_absent()).then_some(agent.connected_at);
                let view = AgentView { hostname: &agent.info.hostname, pid: Some(&agent.pid), connected_at };
                agents.insert(&agent.id, view);
            }
        }
        let (updates, status) = self.distribution.advance(&agents, ctx.now());
        let own = ctx.upid().clone();
        for (agent, body) in updates {
            ctx.send_raw_as(&own, agent, TableUpdate::name(), body);
        }
        status
    }

    /// Agents apply the table as root, so only an administrator's scheduler may write it, and only one at a time.
    fn authorize(&self, from: &Upid, cluster: &Snapshot) -> Result<(), Refusal> {
        let mut schedulers = cluster.frameworks().filter(|it| {
            it.pid().is_some_and(|pid| pid.is_on_same_node(from))
                && reported_workloads(&it.info) == Some("services")
        });
        let acls = &self.security.acls;
        let sender = schedulers
            .find(|it| Permissions::named(acls.clone(), it.info.principal.as_deref()).is_administrator());
        let sender = sender.ok_or(Refusal::NotAdministrator)?;
        match cluster.framework(&self.distribution.all().table().framework_id.as_str().into()) {
            Some(owner) if owner.id != sender.id => Err(Refusal::OtherScheduler),
            _ => Ok(()),
        }
    }

    fn router_status(&mut self, from: &Upid, _: &str, body: Bytes, ctx: &mut Context<Self>) {
        if body.len() > RouterStatus::BYTES_MAX {
            return;
        }
        self.n_report_bytes += body.len() + REPORT_OVERHEAD;
        // A copy, because `body` is a slice of the connection's buffer.
        self.reports.insert(from.clone(), (from.clone(), Bytes::copy_from_slice(&body)));
        if self.n_report_bytes > REPORT_BYTES_MAX {
            ctx.run_async(async |this, _| drop(this.catch_up().await));
        }
    }

    /// Decodes only the reports of registered agents.
    fn apply(&mut self, reports: &BTreeMap<Upid, (Upid, Bytes)>, cluster: &Snapshot) {
        for agent in cluster.agents() {
            if let Some((_, body)) = reports.get(&agent.pid).filter(|(sender, _)| agent.hosts(sender))
                && let Ok(status) = RouterStatus::decode(body)
            {
                self.distribution.acknowledge(agent.id.clone(), agent.connected_at, status);
            }
        }
    }

    /// Answers only masters, because the table names the services of all teams.
    async fn table_request(&mut self, from: Upid, request: TableRequest, ctx: &mut Context<Self>) {
        // A table of an earlier term may be older than the asker's.
        let is_current = self.catch_up().await.is_some();
        let verified =
            self.master.registrar(move |registrar, ctx| registrar.is_on_master(&from, ctx).then_some(from));
        if let Ok(Some(from)) = verified.await {
            let none = Distribution::default();
            let table = if is_current { self.distribution.all() } else { none.all() };
            ctx.send(from, table.update_since(request.since));
        }
    }
}
