//! Polls schedulers for the problems of their services. See [`mesos_api::problems`].

use std::time::Duration;

use bytes::Bytes;
use imbl::OrdMap;
use libprocess::{Context, Message, Upid};
use mesos_api::problems::{ProblemReport, ProblemRequest, reported_workloads};
use mesos_api::v1::FrameworkId;

use super::Master;
use crate::snapshot::Report;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum size of an encoded report. Every [bounded](ProblemReport::bounded) report is smaller.
const REPORT_BYTES_MAX: usize = 4 << 20;
/// The maximum number of agents in a request. Right after a failover, all agents are absent.
const ABSENT_AGENTS_MAX: usize = 1000;

impl Master {
    /// Asks each scheduler that has opted in for a report, and drops the reports of disconnected schedulers.
    /// Also continues the drains that wait for a scheduler.
    pub(super) fn poll_schedulers(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(POLL_INTERVAL, Self::poll_schedulers);
        for id in self.cluster.held_drains() {
            self.act(ctx, |cluster| cluster.resend_drain(&id));
        }
        let vacating = self.cluster.vacating_agents(ctx.wall_time());
        let agents = &self.cluster.agents;
        let has_quotas = self.cluster.policy.quotas().is_ok_and(|quotas| !quotas.is_empty());
        let n_inactive = usize::try_from(agents.sums().n_inactive).unwrap_or_default();
        let n_active_agents = agents.registered().len().saturating_sub(n_inactive);
        let mut reports: OrdMap<FrameworkId, Report> = OrdMap::new();
        for framework in self.cluster.frameworks.registered().values() {
            let Some(driver) = reported_workloads(&framework.info).and(framework.pid()) else { continue };
            let mut report = self.reports.get(&framework.id).cloned().unwrap_or_default();
            self.version += u64::from(report.count_request());
            reports.insert(framework.id.clone(), report);

            let in_use = framework.used.keys().take_while(|_| agents.sums().n_inactive > 0);
            let disconnected =
                in_use.filter(|id| agents.registered().get(id).is_some_and(|it| it.is_absent()));
            let absent = disconnected.chain(agents.recovered().keys()).take(ABSENT_AGENTS_MAX);
            let mut request = ProblemRequest {
                absent_agents: absent.map(ToString::to_string).collect(),
                has_quotas,
                n_active_agents,
                ..ProblemRequest::default()
            };
            if mesos_api::vacate::is_supported(&framework.info) {
                request.vacating_agents.clone_from(&vacating);
            }
            ctx.send(driver, request);
        }
        self.reports = reports;
    }

    /// Handles a [`ProblemReport`]. It is decoded only if the sender was asked for it.
    pub(super) fn problem_report(&mut self, from: &Upid, _: &str, body: Bytes, ctx: &mut Context<Self>) {
        let Some(id) = self.cluster.frameworks.of_driver(from) else { return };
        let Some(report) = self.reports.get_mut(id).filter(|it| it.is_awaited()) else { return };
        if body.len() > REPORT_BYTES_MAX {
            return tracing::warn!(framework = %id, "ignoring a problem report of more than {REPORT_BYTES_MAX} bytes");
        }
        match ProblemReport::decode(&body) {
            Ok(received) => {
                if report.replace(ProblemReport::bounded(received.problems).problems, ctx.now()) {
                    self.version += 1;
                }
            }
            Err(error) => tracing::warn!(framework = %id, %error, "ignoring an invalid problem report"),
        }
    }
}
