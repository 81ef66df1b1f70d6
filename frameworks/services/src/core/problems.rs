//! Compares each service with its spec, for `mesos status` and `mesos why`.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::gpus::GpuAmount;
use mesos_api::problems::{Condition, WorkloadProblem};

use super::crashes::CrashKind;
use super::named_volumes::NamedVolume;
use super::risks::Risk;
use super::{Instance, Life, ManagedService, Mismatch, Services, Timestamp};
use crate::spec::PathId;
use crate::spec::{DEFAULT_VOLUME_SIZE, INCOMING, is_copy};
use crate::stacks::{self, RevisionState};

/// Seconds that an instance may wait for an offer or take to restart. Longer than the offer filter.
const LAUNCH_GRACE_SECS: u64 = 8;
/// Seconds that a new instance may answer a check with an error.
const CHECK_GRACE_SECS: u64 = 10;
/// Seconds within which an agent reconnects after a restart or a failover.
const RECONNECT_GRACE_SECS: u64 = 3;
/// Seconds that a deployment may make no progress without a known cause, as while an image is pulled.
const DEPLOYMENT_GRACE_SECS: u64 = 120;
/// Seconds for which other machines may be full, as between two jobs of a busy queue.
const RISK_GRACE_SECS: u64 = 5;
const FAILED_RUN: &str = "failed in its last run";
/// Seconds for which a crash is listed after the service has recovered. `mesos why` has it for longer.
const RECENT_CRASH_SECS: u64 = 60 * 60;
/// Seconds for which lost data is listed.
const DATA_LOSS_SECS: u64 = 24 * 60 * 60;

impl Services {
    /// Returns whether the instance is running on an agent that the master has contact with.
    pub(crate) fn is_up(&self, instance: &Instance) -> bool {
        instance.is_running() && !self.is_disconnected(instance)
    }

    /// Returns whether the instance's agent is absent, but not yet marked unreachable.
    pub(crate) fn is_disconnected(&self, instance: &Instance) -> bool {
        instance.is_active() && self.absent_agents.contains(&instance.agent_id)
    }

    /// Describes why an address of the service `id` does not work.
    pub(crate) fn address_problem(
        &self,
        id: &PathId,
        cause: &str,
        now: Timestamp,
    ) -> Option<WorkloadProblem> {
        let managed = self.all.get(id)?;
        let n_up = managed.instances.values().filter(|it| self.is_up(it)).count();
        let it = Diagnosis { services: self, id, managed, n_up, now };
        Some(it.problem(Condition::AddressFailing, "has an address that does not work", cause))
    }

    /// Returns how each service differs from its spec.
    pub(crate) fn problems(&self, now: Timestamp) -> Vec<WorkloadProblem> {
        let mut problems = Vec::new();
        let risks = self.risks();
        for (id, managed) in &self.all {
            let n_up = managed.instances.values().filter(|it| self.is_up(it)).count();
            let it = Diagnosis { services: self, id, managed, n_up, now };
            let detached = self.named_volumes.detached_of(id, managed.target_spec());
            let (waiting, absent) = match it.unavailable_volumes() {
                _ if detached.iter().any(|it| self.named_volumes.blocks_start(it)) => (None, None),
                Some(problem) => (Some(problem), None),
                None => (it.waiting(), it.absent_agents()),
            };
            let causes = [
                it.crashes().or_else(|| it.failed_run()),
                it.failing_check(),
                it.detached_volumes(&detached),
                waiting,
                absent,
                it.failed_revision(),
            ];
            if causes.iter().all(Option::is_none) {
                problems.extend(if managed.is_done() && !managed.is_being_deleted {
                    it.degraded()
                } else {
                    it.deployment()
                });
            }
            problems.extend(
                causes
                    .into_iter()
                    .flatten()
                    .chain([it.data_loss(), it.skipped_runs(), it.recent_crash()].into_iter().flatten()),
            );
            problems.extend(risks.get(id).map(|risk| it.risk(risk)));
        }
        problems
    }
}

/// Looks for the problems of one service.
struct Diagnosis<'a> {
    services: &'a Services,
    id: &'a PathId,
    managed: &'a ManagedService,
    n_up: usize,
    now: Timestamp,
}

impl Diagnosis<'_> {
    fn problem(&self, condition: Condition, summary: &str, cause: &str) -> WorkloadProblem {
        let (service, id) = (self.managed.target_spec(), self.id.to_string());
        let separator = if cause.is_empty() { "" } else { "; " };
        let detail = format!("{} of {} up{separator}{cause}", self.n_up, self.managed.status.wanted);
        let user = service.template.process.user.clone();
        WorkloadProblem {
            user,
            role: service.role().map(str::to_owned),
            ..WorkloadProblem::new(id, condition, summary, detail)
        }
    }

    fn hosts(&self, is_wanted: impl Fn(&Instance) -> bool) -> Option<String> {
        let instances = self.managed.instances.values().filter(|it| is_wanted(it));
        let hosts: BTreeSet<_> = instances.map(|it| it.host.as_str()).collect();
        let first = hosts.first()?;
        Some(if hosts.len() == 1 {
            (*first).to_owned()
        } else {
            format!("{first} and {} more", hosts.len() - 1)
        })
    }

    fn risk(&self, Risk { host, lacking }: &Risk<'_>) -> WorkloadProblem {
        let summary = format!("would not survive the loss of {host}");
        let cause = format!("no other machine has enough free {lacking} for it");
        WorkloadProblem { grace_secs: RISK_GRACE_SECS, ..self.problem(Condition::AtRisk, &summary, &cause) }
    }

    fn skipped_runs(&self) -> Option<WorkloadProblem> {
        let n = self
            .managed
            .status
            .schedule
            .as_ref()
            .map(|timetable| timetable.status().n_skipped)
            .filter(|n| *n > 0)?;
        Some(self.problem(Condition::Degraded, "overruns its schedule", &format!("runs skipped so far: {n}")))
    }

    /// A change or the next run forgets the fault, but only a run that succeeds or a suspension ends the problem.
    fn failed_run(&self) -> Option<WorkloadProblem> {
        let schedule =
            self.managed.status.schedule.as_ref().filter(|_| self.managed.target_spec().instances > 0)?;
        let run = schedule.status().runs.last().filter(|it| it.has_failed)?;
        let problem = self.problem(Condition::Crashing, FAILED_RUN, "no run has succeeded since");
        Some(WorkloadProblem { task_id: run.task_id.clone(), ..problem })
    }

    fn crashes(&self) -> Option<WorkloadProblem> {
        if let Some(fault) = &self.managed.status.exits.fault {
            let summary = if self.managed.status.schedule.is_some() {
                FAILED_RUN
            } else {
                "has failed, and is not restarted"
            };
            return Some(WorkloadProblem {
                task_id: Some(fault.task_id.clone()),
                detail: format!("on {}: {}", fault.host, fault.message),
                ..self.problem(Condition::Crashing, summary, "")
            });
        }
        let crashes = self.managed.ongoing_crashes()?;
        let remembered =
            self.managed.status.crash_history.all().iter().rfind(|crash| crash.task_id == crashes.task_id);
        let cause =
            format!("on {}: {}", crashes.host, remembered.map_or(&crashes.cause, |crash| &crash.cause));
        let problem = if crashes.kind == CrashKind::Rejected {
            self.problem(Condition::Crashing, "has its tasks rejected", &cause)
        } else if crashes.kind == CrashKind::Unhealthy {
            self.problem(Condition::CheckFailing, "fails its health check", &cause)
        } else if crashes.is_loop() {
            self.problem(
                Condition::Crashing,
                "is crash-looping",
                &format!("{} crashes, the last {cause}", crashes.count),
            )
        } else {
            self.problem(Condition::Crashing, "has crashed", &cause)
        };
        Some(WorkloadProblem { task_id: Some(crashes.task_id.clone()), ..problem })
    }

    /// Reports the last crash of the current template, once the service has recovered from it.
    fn recent_crash(&self) -> Option<WorkloadProblem> {
        let status = &self.managed.status;
        let recent = Vec::from_iter(status.crash_history.all().iter().filter(|crash| {
            crash.was_deployed
                && crash.template_id == status.template_id
                && self.now.secs_since(crash.at) < RECENT_CRASH_SECS
        }));
        let last = recent.last()?;
        if status.wanted == 0 || self.crashes().is_some() {
            return None;
        }
        let summary = if recent.len() > 1 { "has crashed repeatedly" } else { "has crashed" };
        let cause = format!("on {}: {}", last.host, last.cause);
        Some(WorkloadProblem {
            happened_at: Some(last.at.0 as f64 / 1000.0),
            task_id: Some(last.task_id.clone()),
            ..self.problem(Condition::CrashedLately, summary, &cause)
        })
    }

    fn failing_check(&self) -> Option<WorkloadProblem> {
        if self.managed.ongoing_crashes().is_some_and(|it| it.kind == CrashKind::Unhealthy) {
            return None;
        }
        let up = self.managed.instances.values().filter(|it| self.services.is_up(it));
        let tasks = up.flat_map(|instance| instance.task.iter().map(move |task| (instance, task)));
        let failing = tasks
            .filter_map(|(instance, task)| Some((instance, task, task.failing_checks.last_key_value()?)));
        let (instance, task, (index, failure)) = failing.min_by_key(|(instance, ..)| instance.staged_at)?;
        // Failures within the check's own grace period are not counted.
        let is_counted =
            index.and_then(|n| task.health.get(&n)).is_some_and(|it| it.consecutive_failures > 0);
        let grace_secs = match index {
            Some(_) if is_counted && instance.checks.has_been_healthy() => 0,
            _ if is_counted || failure.is_answer => CHECK_GRACE_SECS,
            Some(_) => DEPLOYMENT_GRACE_SECS,
            // The first probe often comes before the task listens, so wait for the second.
            None => {
                let check = self.managed.spec_of(instance).template.readiness_check.as_ref();
                CHECK_GRACE_SECS + check.map_or(0, |it| u64::from(it.interval_seconds))
            }
        };
        let summary = if index.is_some() { "fails its health check" } else { "fails its readiness check" };
        Some(WorkloadProblem {
            grace_secs,
            progress: instance.staged_at.0,
            task_id: Some(instance.task_id()),
            ..self.problem(
                Condition::CheckFailing,
                summary,
                &format!("on {}: {}", instance.host, failure.cause),
            )
        })
    }

    /// Reports volumes whose agent is gone, was drained, or was replaced by an agent that lacks them. Waiting does not help.
    fn unavailable_volumes(&self) -> Option<WorkloadProblem> {
        let managed = self.managed;
        let loss = self.services.describe_loss(self.id, managed.target_spec());
        if let Some(cause) = loss.filter(|_| managed.status.wanted > 0) {
            return Some(self.problem(Condition::Waiting, "is waiting for its volumes", &cause));
        }
        let is_down = |it: &Instance| !it.is_active() || it.is_evicted;
        let named = self.services.named_volumes.of(self.id, managed.target_spec());
        let needs_named = managed.status.wanted > 0 && managed.instances.values().all(is_down);
        let named = named.into_iter().filter(|_| needs_named).map(|it| (&it.agent_id, &it.host));
        let resident = managed.instances.values().filter(|it| {
            managed.status.wanted > 0 && !it.volumes.is_empty() && it.spare_since.is_none() && is_down(it)
        });
        named.chain(resident.map(|it| (&it.agent_id, &it.host))).find_map(|(agent, host)| {
            if self.services.agents.is_replaced(agent, host) {
                let cause = format!(
                    "they are on the previous agent of {host}, {agent}. {host} now runs a new agent without them; check that its work directory is mounted"
                );
                let problem = self.problem(Condition::Waiting, "is waiting for its volumes", &cause);
                return Some(WorkloadProblem { grace_secs: RECONNECT_GRACE_SECS, ..problem });
            }
            // An offer shows that the agent was reactivated.
            (managed.drained_agents.contains(agent) && !managed.queue.rejected.contains_key(agent)).then(|| {
                let cause = format!("its volumes are on {host}, so it waits until that agent is reactivated");
                let summary = if self.n_up < managed.status.wanted { "is stopped by a drain" } else { "is being stopped by a drain" };
                self.problem(Condition::Waiting, summary, &cause)
            })
        })
    }

    fn detached_volumes(&self, detached: &[&NamedVolume]) -> Option<WorkloadProblem> {
        let blocks_start = |it: &&NamedVolume| self.services.named_volumes.blocks_start(it);
        let describe = |it: &&NamedVolume| {
            let doubt =
                if blocks_start(it) && is_copy(&it.id) { " (a copy, which may be unfinished)" } else { "" };
            format!("{} on {}{doubt}", it.id, it.host)
        };
        let (summary, advice) = match detached {
            [] => return None,
            _ if detached.iter().any(blocks_start) => {
                ("has no attached volume, and cannot start", "choose with `mesos volumes attach`")
            }
            _ => (
                "has a second volume that it does not mount",
                "it may have the only copy of some data; see `mesos volumes`",
            ),
        };
        let volumes = Vec::from_iter(detached.iter().map(describe)).join(", ");
        Some(self.problem(Condition::VolumeDetached, summary, &format!("detached: {volumes}; {advice}")))
    }

    fn waiting(&self) -> Option<WorkloadProblem> {
        let managed = self.managed;
        if managed.to_launch == 0 || managed.delay.until > self.now {
            return None;
        }
        let named = self.services.named_volumes.of(self.id, managed.target_spec());
        let (cause, needs) = match self.hosts(|it| it.is_waiting() && it.spare_since.is_none()) {
            _ if !named.is_empty() => (self.pinned_cause(named[0]), None),
            Some(hosts) => (format!("waits for its persistent volumes on {hosts}"), None),
            None => {
                let mismatches = managed.queue.rejected.values().map(|(_, why, _)| *why);
                let mismatches: BTreeSet<_> =
                    mismatches.filter(|it| *it != Mismatch::UnfulfilledRole).collect();
                let causes: Vec<_> = mismatches.iter().filter_map(|it| self.describe(*it)).collect();
                let lacks_resources = causes.is_empty() || causes.len() < mismatches.len();
                (causes.join("; "), lacks_resources.then(|| self.needs()))
            }
        };
        let summary = match self.hosts(|it| it.is_evicted && it.is_running()) {
            Some(hosts) => format!("cannot move off {hosts}"),
            None => "is waiting for an agent".to_owned(),
        };
        Some(WorkloadProblem {
            grace_secs: LAUNCH_GRACE_SECS,
            progress: managed.instances.values().map(|it| it.staged_at.0).max().unwrap_or(0),
            needs,
            ..self.problem(Condition::Waiting, &summary, &cause)
        })
    }

    /// Describes why the agent that has `volume` does not run the service.
    fn pinned_cause(&self, volume: &NamedVolume) -> String {
        let pinned = format!("can run only on {}, which has its named volumes", volume.host);
        let rejection = self.managed.queue.rejected.get(&volume.agent_id);
        let Some(lacking) = rejection.and_then(|(_, why, _)| why.lacking_amount()) else { return pinned };
        let mut cause = format!("{pinned}, but lacks free {lacking}, or its team lacks the quota");
        for mount in self.managed.target_spec().template.volumes.values() {
            if mount.name.ends_with(INCOMING) {
                let size = mount.size.unwrap_or(DEFAULT_VOLUME_SIZE);
                cause += &format!("; the copy needs {size} MB of disk beside the volume");
            }
        }
        cause
    }

    /// Describes why offers were declined. Returns `None` for amounts, which the master compares with all agents.
    fn describe(&self, mismatch: Mismatch) -> Option<String> {
        let service = self.managed.target_spec();
        Some(match mismatch {
            Mismatch::UnfulfilledConstraint if self.managed.is_global() && self.n_up > 0 => {
                "it needs room on every agent".to_owned()
            }
            Mismatch::UnfulfilledConstraint if service.template.constraints.is_empty() => {
                "agents are in another region".to_owned()
            }
            Mismatch::UnfulfilledConstraint => {
                let constraints: Vec<_> =
                    service.template.constraints.iter().map(ToString::to_string).collect();
                format!("agents do not satisfy its constraints {}", constraints.join(", "))
            }
            Mismatch::InsufficientPorts => {
                let ports = service.template.network.ports.iter().filter_map(|it| it.host_port());
                let ports: Vec<_> =
                    ports.map(|port| if port == 0 { "any".to_owned() } else { port.to_string() }).collect();
                format!("its ports ({}) are in use or outside the agents' port ranges", ports.join(", "))
            }
            // The master sees only the sum of an agent's free shares.
            Mismatch::InsufficientGpus if matches!(service.template.resources.gpus, GpuAmount::Share(_)) => {
                format!(
                    "no GPU has room for its share of {}, or its team lacks the quota",
                    service.template.resources.gpus
                )
            }
            Mismatch::AgentMaintenance => "agents are in a maintenance window".to_owned(),
            _ => return None,
        })
    }

    /// The CPUs, memory, disk and GPUs of one instance.
    fn needs(&self) -> [f64; 4] {
        let service = self.managed.target_spec();
        let task = [
            service.template.resources.cpus,
            service.template.resources.mem,
            service.template.resources.disk,
            service.template.resources.gpus.at_least().to_f64(),
        ];
        let executor = service
            .template
            .process
            .executor
            .as_ref()
            .map(|it| it.resources)
            .map(|it| [it.cpus, it.mem, it.disk, 0.0]);
        let named: BTreeMap<_, _> = service
            .template
            .volumes
            .values()
            .map(|it| (&it.name, it.size.unwrap_or(DEFAULT_VOLUME_SIZE)))
            .collect();
        let sizes = service.template.persistent_volumes().map(|(_, it)| it.size).chain(named.into_values());
        let volumes = sizes.map(|size| [0.0, 0.0, size as f64, 0.0]);
        executor.into_iter().chain(volumes).fold(task, |sum, it| std::array::from_fn(|n| sum[n] + it[n]))
    }

    fn absent_agents(&self) -> Option<WorkloadProblem> {
        let hosts = self
            .hosts(|it| self.services.is_disconnected(it) || matches!(it.life, Life::Unreachable { .. }))?;
        let problem = self.problem(
            Condition::AgentAbsent,
            "is on an absent agent",
            &format!("no contact with {hosts}"),
        );
        Some(WorkloadProblem { grace_secs: RECONNECT_GRACE_SECS, ..problem })
    }

    /// What the service is waiting for, if nothing has failed.
    fn pending_step(&self) -> String {
        match self.services.phase(self.id) {
            stacks::Phase::Canary => return "its canaries await promotion".to_owned(),
            stacks::Phase::Pulling => return "the images of its stack are being pulled".to_owned(),
            stacks::Phase::Waiting(need) => return format!("it waits for {need}"),
            stacks::Phase::Blocked(failed) => return format!("it is blocked, because {failed} has failed"),
            _ => {}
        }
        let step = |what: &str, is_in: fn(&Instance) -> bool| {
            self.hosts(is_in).map(|hosts| format!("{what} on {hosts}"))
        };
        let steps = [
            step("still starting", |it| it.is_active() && !it.is_running()),
            step("still stopping", Instance::is_being_killed),
            step("no health check has passed yet", |it| it.is_running() && !it.is_healthy()),
            step("not stable yet", |it| it.is_running() && !it.is_stable()),
        ];
        match steps.into_iter().flatten().next() {
            Some(step) => step,
            None if self.managed.to_launch > 0 => "its launch is delayed by backoff".to_owned(),
            None => String::new(),
        }
    }

    fn deployment(&self) -> Option<WorkloadProblem> {
        let is_down = self.n_up == 0 && self.managed.status.wanted > 0 && !self.managed.is_being_deleted;
        (self.managed.is_being_deleted || !self.managed.has_moved() || !self.managed.is_settled()).then(
            || WorkloadProblem {
                grace_secs: if is_down { LAUNCH_GRACE_SECS } else { DEPLOYMENT_GRACE_SECS },
                progress: self.managed.status.target.0 + self.managed.counts().new as u64,
                ..self.problem(
                    Condition::DeploymentStuck,
                    "has not finished its deployment",
                    &self.pending_step(),
                )
            },
        )
    }

    fn degraded(&self) -> Option<WorkloadProblem> {
        (self.n_up < self.managed.status.wanted).then(|| WorkloadProblem {
            grace_secs: LAUNCH_GRACE_SECS,
            ..self.problem(Condition::Degraded, "has too few instances", &self.pending_step())
        })
    }

    /// Reports the failed revision of a stack at the service that has failed it, with the command that goes back.
    fn failed_revision(&self) -> Option<WorkloadProblem> {
        let stack = self.services.stack_of(self.id)?;
        let RevisionState::Failed(failure, kept) = &stack.latest().state else { return None };
        let id = &self.managed.stack;
        let back = stack.last_good().map(|it| format!("; `mesos rollback {id} {}` goes back", it.number));
        let summary = format!("has failed revision {} of {id}", stack.latest().number);
        let cause =
            format!("{}; not rolled back, because {kept}{}", failure.reason, back.unwrap_or_default());
        // Without a good revision, a crash is all there is to say.
        let is_news = stack.last_good().is_some() || self.crashes().is_none() && self.waiting().is_none();
        (failure.service == self.id.as_str() && is_news)
            .then(|| self.problem(Condition::DeploymentStuck, &summary, &cause))
    }

    fn data_loss(&self) -> Option<WorkloadProblem> {
        let loss = self
            .managed
            .status
            .data_loss
            .as_ref()
            .filter(|it| self.now.0.abs_diff(it.at.0) / 1000 < DATA_LOSS_SECS)?;
        // A restart or a new template acknowledges the loss. Scaling does not: it may be what starts the empty volume.
        (self.managed.latest_template_id() <= loss.version).then(|| WorkloadProblem {
            detail: "the agent with its persistent volumes was marked gone".to_owned(),
            happened_at: Some(loss.at.0 as f64 / 1000.0),
            ..self.problem(Condition::DataLost, &format!("lost its data on {}", loss.host), "")
        })
    }
}
