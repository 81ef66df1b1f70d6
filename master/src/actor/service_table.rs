//! Relays the service table from the services scheduler to agents and other masters. See [`mesos_discovery`].

use std::collections::BTreeMap;

use bytes::Bytes;
use libprocess::daemon::DaemonContext;
use libprocess::{Context, Message, Upid};
use mesos_api::problems::reported_workloads;
use mesos_discovery::{Refusal, RouterStatus, TableRequest, TableStatus, TableUpdate};

use super::Master;
use crate::distribution::AgentView;

impl Master {
    /// Handles a [`TableUpdate`]. The scheduler repeats it at least once a second, so the distribution needs no timer.
    pub(super) fn table_update(&mut self, from: &Upid, _: &str, body: Bytes, ctx: &mut Context<Self>) {
        let now = ctx.now();
        if !self.serves() || !self.holds_lease(now) {
            return ctx
                .reply(TableStatus { received: self.distribution.all().revision(), ..Default::default() });
        }
        // The master's own scheduler takes precedence.
        if !from.is_on_same_node(ctx.upid())
            && let Err(refusal) = self.authorize_table(from)
        {
            return ctx.reply(TableStatus { refusal: Some(refusal), ..Default::default() });
        }
        match TableUpdate::decode(&body) {
            Ok(update) => self.distribution.receive(update, now, || ctx.uuid().as_u64_pair().0),
            Err(error) => return tracing::warn!(%from, %error, "ignoring an invalid service table"),
        }
        let mut agents = BTreeMap::new();
        if self.distribution.concerns_agents() {
            for (id, info) in &self.cluster.agents.recovered {
                agents.insert(id, AgentView { hostname: &info.hostname, pid: None, connected_at: None });
            }
            for (id, agent) in self.cluster.agents.registered.iter() {
                let connected_at = (!agent.is_absent()).then_some(agent.connected_at);
                agents.insert(
                    id,
                    AgentView { hostname: &agent.info.hostname, pid: Some(&agent.pid), connected_at },
                );
            }
        }
        let (updates, status) = self.distribution.advance(&agents, now);
        let own = ctx.upid().clone();
        for (agent, body) in updates {
            ctx.send_raw_as(&own, agent, TableUpdate::name(), body);
        }
        ctx.reply(status);
    }

    /// Agents apply the table as root, so only an administrator's scheduler may write it, and only one at a time.
    fn authorize_table(&self, from: &Upid) -> Result<(), Refusal> {
        let frameworks = &self.cluster.frameworks;
        let mut schedulers = frameworks.registered.values().filter(|it| {
            it.pid().is_some_and(|pid| pid.is_on_same_node(from))
                && reported_workloads(&it.info) == Some("services")
        });
        let sender = schedulers.find(|it| self.cluster.permissions_of(&it.info).is_administrator());
        let sender = sender.ok_or(Refusal::NotAdministrator)?;
        match frameworks.get(&self.distribution.all().table().framework_id.as_str().into()) {
            Some(owner) if owner.id != sender.id => Err(Refusal::OtherScheduler),
            _ => Ok(()),
        }
    }

    /// Handles a [`RouterStatus`]. It is decoded only if it is from a registered agent.
    pub(super) fn router_status(&mut self, from: &Upid, _: &str, body: Bytes, _: &mut Context<Self>) {
        let agents = &self.cluster.agents;
        if let Some(agent) = agents.at(from).and_then(|id| agents.get(id))
            && agent.pid.certificate() == from.certificate()
            && body.len() <= RouterStatus::BYTES_MAX
            && let Ok(status) = RouterStatus::decode(&body)
        {
            self.distribution.acknowledge(agent.id.clone(), agent.connected_at, status);
        }
    }

    /// Answers only masters, because the table names the services of all teams.
    pub(super) fn table_request(&mut self, from: &Upid, request: TableRequest, ctx: &mut Context<Self>) {
        let from = from.clone();
        let verified = ctx.dispatch(&self.registrar, move |registrar, ctx| {
            registrar.is_on_master(&from, ctx).then_some(from)
        });
        ctx.then(verified, move |master, verified, ctx| {
            if let Ok(Some(from)) = verified {
                ctx.send(from, master.distribution.all().update_since(request.since));
            }
        });
    }
}
