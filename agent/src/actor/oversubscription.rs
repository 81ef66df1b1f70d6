//! Oversubscription: offers allocated but unused resources as revocable, and preempts the containers that use
//! them under contention.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use libprocess::{Context, Future};
use mesos_api::internal::UpdateSlaveMessage;
use mesos_api::resources::Resources;

use super::detached::detached;
use super::{Agent, AgentState};
use crate::resources::oversubscription::{
    Controller, Estimate, Estimator, Observation, ObservedContainer, SystemLoad, revocable,
};
use crate::workload::ExecutorState;

/// Minimum intervals between estimates and between QoS corrections. Each run collects usage from all
/// containers.
const INTERVALS_MIN: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];

/// The agent's oversubscription state.
#[derive(Default)]
pub(crate) struct Oversubscription {
    /// `None` if oversubscription is disabled.
    pub(crate) estimator: Option<Arc<Mutex<Box<dyn Estimator>>>>,
    pub(crate) controller: Option<Box<dyn Controller>>,
    /// The revocable total reported to the master: revocable resources in use plus the estimate.
    pub(crate) total: Resources,
    /// The estimator's explanation of its last estimate.
    pub(crate) why: String,
}

impl Agent {
    /// Starts the resource estimator and the QoS controller, if configured.
    pub(super) fn oversubscribe(&mut self, ctx: &mut Context<Self>) {
        if self.oversubscription.estimator.is_some() {
            self.observe(Self::estimate, ctx);
        }
        if self.oversubscription.controller.is_some() {
            self.observe(Self::correct, ctx);
        }
    }

    /// Collects resource usage from all containers and passes it to `then`.
    fn observe(&mut self, then: fn(&mut Self, &Observation, &mut Context<Self>), ctx: &mut Context<Self>) {
        let Some(helpers) = &self.helpers else { return };
        let executors = self.workload.executors().filter(|(_, it)| it.state != ExecutorState::Terminated);
        let containers: Vec<_> = executors
            .map(|(_, executor)| ObservedContainer {
                id: executor.container_id.clone(),
                resources: Resources::from_checked(executor.resources()).unallocated(),
                is_terminating: executor.state == ExecutorState::Terminating,
                ..ObservedContainer::default()
            })
            .collect();
        let usages = containers.iter().map(|it| helpers.containerizer.usage(&it.id).outcome());
        let (usages, system_load) = (Future::all(usages), ctx.try_blocking(SystemLoad::read));
        ctx.then(usages, move |_, usages, ctx| {
            ctx.then(system_load, move |agent, system_load, ctx| {
                let mut seen = Observation {
                    now: ctx.now().as_secs_f64(),
                    containers,
                    system_load: system_load.unwrap_or_default(),
                };
                for (container, usage) in seen.containers.iter_mut().zip(usages.into_iter().flatten()) {
                    let Ok(Some(usage)) = usage else { continue };
                    let used = usage.statistics;
                    let (user, system) = (used.cpus_user_time_secs, used.cpus_system_time_secs);
                    container.cpu_secs = user.zip(system).map(|(user, system)| user + system);
                    container.mem_bytes = used.mem_rss_bytes.unwrap_or(0);
                }
                then(agent, &seen, ctx);
            });
        });
    }

    fn estimate(&mut self, seen: &Observation, ctx: &mut Context<Self>) {
        let Some(estimator) = self.oversubscription.estimator.clone() else { return };
        let (monitor, in_use, seen) =
            (self.flags.own_estimators.monitor().clone(), seen.revocable(), seen.clone());
        let estimated = detached(ctx, move || {
            monitor.call(|| estimator.lock().unwrap_or_else(PoisonError::into_inner).estimate(&seen))
        });
        ctx.then(estimated, move |agent, estimate, ctx| {
            let nothing =
                || Estimate { resources: Resources::new(), why: "the estimator has panicked".to_owned() };
            let Estimate { resources, why } = estimate.ok().flatten().unwrap_or_else(nothing);
            agent.offer_revocable(in_use + &revocable(&resources), why, ctx);
        });
    }

    fn offer_revocable(&mut self, total: Resources, why: String, ctx: &mut Context<Self>) {
        if total != self.oversubscription.total {
            tracing::info!(resources = %total, why, "the revocable resources have changed");
            self.oversubscription.total = total;
            if let (AgentState::Running, Some(master)) = (self.state, self.registration.registered_with()) {
                let (slave_id, oversubscribed_resources) =
                    (self.workload.agent_id(), self.oversubscription.total.to_messages());
                let update_oversubscribed_resources = Some(true);
                let message = UpdateSlaveMessage {
                    slave_id,
                    update_oversubscribed_resources,
                    oversubscribed_resources,
                    ..Default::default()
                };
                ctx.send(master, message);
            }
        }
        self.oversubscription.why = why;
        let interval = (*self.flags.oversubscription.oversubscribed_resources_interval).max(INTERVALS_MIN[0]);
        ctx.delay(interval, |agent, ctx| agent.observe(Self::estimate, ctx));
    }

    fn correct(&mut self, seen: &Observation, ctx: &mut Context<Self>) {
        let Some(controller) = &mut self.oversubscription.controller else { return };
        if let Some(correction) = controller.correct(seen) {
            for container in &correction.containers {
                if self.act(ctx, |workload| workload.preempt(container, &correction.why)) {
                    ctx.metrics().counter("slave/executors_preempted").inc();
                }
            }
        }
        let interval = (*self.flags.oversubscription.qos_correction_interval_min).max(INTERVALS_MIN[1]);
        ctx.delay(interval, |agent, ctx| agent.observe(Self::correct, ctx));
    }
}
