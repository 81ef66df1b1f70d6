//! Tells a crash loop from a single crash, and decides when a service has recovered.

use super::instance::instance_of;
use super::{Instance, ManagedService, Timestamp};

/// An instance that ran for this many seconds does not continue a series of crashes.
const SERIES_SECS: u64 = 60;
/// The number of consecutive crashes that make a crash loop.
pub(super) const LOOP_MIN: u32 = 3;
/// Seconds that a replacement must stay up. In a crash loop, it must outlive its predecessor by this much.
const STABLE_SECS: u64 = 5;

/// How a task has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CrashKind {
    Exited,
    /// It was killed for failing its health check.
    Unhealthy,
    /// `TASK_ERROR`: it never started.
    Rejected,
}

/// A series of crashes, described by the latest crash.
#[derive(Debug, Clone)]
pub(super) struct Crashes {
    pub(super) count: u32,
    pub(super) task_id: String,
    pub(super) host: String,
    /// The message of the status update, or the answer to the health check.
    pub(super) cause: String,
    pub(super) kind: CrashKind,
    /// When `count` last changed.
    at: Timestamp,
    uptime_secs: u64,
    pub(super) template_id: Timestamp,
    has_recovered: bool,
}

impl Crashes {
    pub(super) fn is_loop(&self) -> bool {
        self.count >= LOOP_MIN
    }
}

fn uptime_secs(instance: &Instance, now: Timestamp) -> u64 {
    let started = instance.task.as_ref().and_then(|task| task.grace_since.or(task.started_at));
    started.map_or(0, |at| now.secs_since(at))
}

impl ManagedService {
    /// Records a task that terminated with `message`, which is `None` if it was unhealthy.
    pub(super) fn record_crash(
        &mut self,
        task_id: &str,
        kind: CrashKind,
        message: Option<&str>,
        now: Timestamp,
    ) {
        let Some(instance) =
            self.instances.get(instance_of(task_id)).filter(|it| it.template_id == self.status.template_id)
        else {
            return;
        };
        let uptime_secs = uptime_secs(instance, now);
        let series = self
            .crashes
            .as_ref()
            .filter(|it| it.template_id == self.status.template_id && uptime_secs < SERIES_SECS);
        let check = instance.task.as_ref().and_then(|task| task.failing_checks.values().next_back());
        // Instances that crash together count once.
        let n_new = u32::from(series.is_none_or(|it| instance.staged_at >= it.at));
        self.crashes = Some(Crashes {
            count: series.map_or(0, |it| it.count) + n_new,
            task_id: task_id.to_owned(),
            host: instance.host.clone(),
            cause: message.or(check.map(|it| it.cause.as_str())).unwrap_or_default().to_owned(),
            kind,
            at: series.map(|it| it.at).filter(|at| instance.staged_at < *at).unwrap_or(now),
            uptime_secs,
            template_id: self.status.template_id,
            has_recovered: false,
        });
    }

    /// The crashes of the current spec, unless the service has recovered.
    pub(super) fn ongoing_crashes(&self) -> Option<&Crashes> {
        self.crashes.as_ref().filter(|it| !it.has_recovered && it.template_id == self.status.template_id)
    }

    /// Marks the service as recovered once all wanted instances are healthy and have stayed up.
    pub(super) fn check_recovery(&mut self, now: Timestamp) {
        let Some(crashes) = self.crashes.as_mut().filter(|it| !it.has_recovered) else { return };
        let needed = STABLE_SECS
            + if crashes.is_loop() && crashes.kind != CrashKind::Unhealthy { crashes.uptime_secs } else { 0 };
        // A change that fails must still be able to name the crash.
        let is_changing = self.status.rollout.progressed_at().is_some();
        let current = self
            .instances
            .values()
            .filter(|it| it.template_id == self.status.template_id && (it.is_stable() || !is_changing));
        crashes.has_recovered =
            current.filter(|it| it.is_healthy() && uptime_secs(it, now) >= needed).count()
                >= self.status.wanted;
    }
}
