//! The scheduler of a simulated framework, running on the real scheduler driver.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use libprocess::Time;
use mesos_api::v1::framework_info::{Capability, capability};
use mesos_api::v1::{CommandInfo, FrameworkId, FrameworkInfo, MasterInfo, Offer, TaskInfo, TaskStatus};
use mesos_driver::{OfferRemainder, Scheduler, SchedulerCalls, refuse_for};

use super::hosts::Hosts;
use super::work::{GangStart, JobQueue, Launch};
use crate::scenario::{self, Arrival, Workload};

type Calls<'a> = SchedulerCalls<'a, Framework>;

pub(super) struct Framework {
    pub(super) work: JobQueue,
    arrivals: VecDeque<Arrival>,
    hosts: Arc<Hosts>,
    refuse: Duration,
    /// The offer filter duration while a job waits for preferred agents.
    refuse_worse: Duration,
    /// The start of the run.
    began: Time,
    has_begun: bool,
    wants_offers: bool,
    pub(super) error: Option<String>,
}

/// The `FrameworkInfo` for a framework of the scenario.
pub(super) fn info(framework: &scenario::Framework) -> FrameworkInfo {
    use capability::Type::{GpuResources, MultiRole, ReservationRefinement};
    let capability = |it| Capability { r#type: Some(it as i32) };
    FrameworkInfo {
        user: "root".into(),
        name: framework.name.get_ref().clone(),
        roles: vec![framework.role().to_owned()],
        capabilities: [MultiRole, ReservationRefinement, GpuResources].map(capability).to_vec(),
        failover_timeout: Some(1e6),
        checkpoint: Some(true),
        ..Default::default()
    }
}

impl Framework {
    pub(super) fn new(
        framework: &scenario::Framework,
        load: Workload,
        hosts: Arc<Hosts>,
        began: Time,
    ) -> Framework {
        let patience = load.kinds.iter().map(|jobs| jobs.patience).filter(|it| !it.is_zero()).min();
        Framework {
            work: JobQueue::new(&load, &hosts),
            arrivals: load.arrivals.into(),
            hosts,
            refuse: framework.refuse,
            refuse_worse: framework.refuse.min(patience.unwrap_or(Duration::MAX)),
            began,
            has_begun: false,
            wants_offers: true,
            error: None,
        }
    }

    /// Whether all jobs have completed.
    pub(super) fn is_done(&self) -> bool {
        self.arrivals.is_empty() && self.work.is_idle()
    }

    /// The number of jobs not submitted yet.
    pub(super) fn n_arriving(&self) -> usize {
        self.arrivals.len()
    }

    /// Submits the jobs that are due.
    fn submit(&mut self, calls: &mut Calls<'_>) {
        let now = calls.now() - self.began;
        let mut is_new = false;
        while let Some(next) = self.arrivals.front() {
            if next.at > now {
                calls.after(next.at - now, Self::submit);
                break;
            }
            is_new |= self.work.submit(next, now);
            self.arrivals.pop_front();
        }
        // Declined offers may suit a new kind of task.
        if is_new || !self.wants_offers && self.work.has_waiting() {
            self.wants_offers = true;
            calls.revive(Vec::new());
        }
    }

    fn task(&self, launch: Launch, offer: &Offer) -> TaskInfo {
        let time = launch.sleeps.map_or_else(|| "infinity".to_owned(), |time| time.as_secs_f64().to_string());
        TaskInfo {
            name: "task".into(),
            task_id: launch.number.to_string().into(),
            agent_id: offer.agent_id.clone(),
            resources: launch.resources.to_messages(),
            command: Some(CommandInfo { value: Some(format!("sleep {time}")), ..Default::default() }),
            ..Default::default()
        }
    }

    fn end_together(&mut self, done: &GangStart, calls: &mut Calls<'_>) {
        for number in self.work.done_together(done) {
            calls.kill(number.to_string().into(), None, None);
        }
    }
}

impl Scheduler for Framework {
    fn registered(&mut self, calls: &mut Calls<'_>, _: &FrameworkId, _: &MasterInfo) {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.submit(calls);
        }
    }

    fn resource_offers(&mut self, calls: &mut Calls<'_>, offers: Vec<Offer>) {
        let now = calls.now() - self.began;
        self.work.record.n_offers += offers.len() as u64;
        let mut unused = Vec::new();
        for offer in offers {
            let host = self.hosts.find(&offer.hostname).filter(|_| self.work.has_waiting());
            let launches =
                host.map_or_else(Vec::new, |host| self.work.place(host, OfferRemainder::new(&offer), now));
            if launches.is_empty() {
                unused.push(offer.id);
                continue;
            }
            let tasks = launches.into_iter().map(|launch| self.task(launch, &offer)).collect();
            calls.launch(vec![offer.id], tasks, Some(refuse_for(self.refuse)));
        }
        if !unused.is_empty() {
            self.work.record.n_refused += unused.len() as u64;
            let refuse = if self.work.has_waiting() { self.refuse_worse } else { self.refuse };
            calls.decline(unused, Some(refuse_for(refuse)));
        }
        if !self.work.has_waiting() && self.wants_offers {
            self.wants_offers = false;
            calls.suppress(Vec::new());
        }
    }

    fn status_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        let Ok(number) = status.task_id.value.parse() else { return };
        let now = calls.now() - self.began;
        if let Some(together) = self.work.changed(number, status.state(), now) {
            calls.after(together.after, move |framework, calls| framework.end_together(&together, calls));
        }
        // A lost task is pending again.
        if !self.wants_offers && self.work.has_waiting() {
            self.wants_offers = true;
            calls.revive(Vec::new());
        }
    }

    fn error(&mut self, _: &mut Calls<'_>, message: &str) {
        self.error = Some(message.to_owned());
    }
}
