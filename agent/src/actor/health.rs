//! Connects the [`HealthMonitor`](crate::health::HealthMonitor) to the master.

use std::collections::BTreeMap;

use libprocess::Context;
use mesos_api::internal::{AgentCondition, AgentHealthMessage};
use mesos_api::resources::Resources;
use mesos_discovery::AgentFeatures;

use super::{Agent, AgentState};
use crate::health::{Event, Subject};

impl Agent {
    /// Returns the machine's faults. The agent is healthy if there are none.
    pub(crate) fn conditions(&self) -> &[AgentCondition] {
        self.health.as_ref().map_or(&[], |health| &health.conditions)
    }

    pub(super) fn health_event(&mut self, event: Event, ctx: &mut Context<Self>) {
        let is_registered = self.state == AgentState::Running;
        match event {
            Event::Describe(promise) => {
                let resources = Resources::from_checked(&self.workload.checkpointed_resources);
                promise.set(Subject {
                    id: self.workload.agent_id(),
                    is_registered,
                    write_error: self.checkpoints.refusal().map(str::to_owned),
                    data_disks: resources
                        .iter()
                        .filter_map(|it| self.workload.settings.layout.data_disk(it))
                        .collect(),
                    volumes: resources
                        .iter()
                        .filter_map(|it| self.workload.settings.layout.volume(it))
                        .collect(),
                });
            }
            Event::Conditions(conditions) => self.change_health(ctx, |health| health.conditions = conditions),
            Event::StorageFaults(disks) => self.change_health(ctx, |health| health.storage_faults = disks),
            Event::DropLaunches if is_registered => self.drop_pending_launches(ctx),
            Event::DropLaunches => {}
        }
    }

    pub(crate) fn set_failing_extensions(
        &mut self,
        failing: BTreeMap<String, String>,
        ctx: &mut Context<Self>,
    ) {
        self.change_health(ctx, |health| health.failing_extensions = failing);
    }

    /// Tells the master what this agent can do. An agent from [`start`](crate::start) finds that out by itself.
    pub fn set_features(&mut self, features: AgentFeatures, ctx: &mut Context<Self>) {
        if self.features.as_ref() == Some(&features) {
            return;
        }
        if let Some(master) = self.registration.registered_with() {
            ctx.send(master, features.clone());
        }
        self.features = Some(features);
    }

    pub(super) fn launch_ended(&self, has_succeeded: bool) {
        if let Some(helpers) = &self.helpers {
            helpers.monitor.call(move |monitor, _| monitor.launch_ended(has_succeeded));
        }
    }

    /// Repeated with each ping, because the message may be lost.
    pub(super) fn report_health(&self, ctx: &mut Context<Self>) {
        if let (Some(master), Some(health)) = (self.registration.registered_with(), &self.health) {
            ctx.send(master, AgentHealthMessage { agent_id: self.workload.agent_id(), ..health.clone() });
        }
    }

    fn change_health(&mut self, ctx: &mut Context<Self>, change: impl FnOnce(&mut AgentHealthMessage)) {
        let before = self.health.clone().unwrap_or_default();
        let mut after = before.clone();
        change(&mut after);
        if after != before {
            self.health = Some(after);
            self.report_health(ctx);
        }
    }
}
