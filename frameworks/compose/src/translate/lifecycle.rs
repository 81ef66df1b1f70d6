//! When the instances of a service start, restart and are replaced.

use mesos_services_api::spec::{
    Capacity, Condition, FailureAction, HealthTiming, Mode, Restart, RolloutPolicy, Schedule,
};

use super::{Service, network, units};
use crate::diagnostic::Result;
use crate::node::Node;

impl Service<'_> {
    pub(super) fn dependencies(&mut self) -> Result<()> {
        for (name, node) in dependencies_of(self.node)? {
            let (condition, is_required) =
                (condition(node)?, node.optional("required", Node::boolean)? != Some(false));
            node.accept("restart", &["false"]);
            if name == self.name {
                return Err(node.diagnostic("a service cannot depend on itself"));
            }
            let Some((_, other)) = self.active.iter().find(|(it, _)| *it == name) else {
                if is_required {
                    self.declaration("services", name, node)?;
                    return Err(node.diagnostic(format!("no profile of `{name}` is active; pass --profile")));
                }
                continue;
            };
            if other.get("x-mesos.schedule").is_some() {
                return Err(
                    node.diagnostic(format!("`{name}` runs on a schedule, so no service can wait for it"))
                );
            }
            if condition == Condition::Healthy
                && other.get("healthcheck.test").or(other.peek("image")).is_none()
            {
                self.warn(
                    node,
                    format!("`{name}` has no `healthcheck.test`, so it counts as healthy once it runs"),
                );
            }
            self.spec.needs.insert(self.target.path(name, node)?, condition);
        }
        Ok(())
    }

    pub(super) fn restart(&mut self) -> Result<()> {
        let is_awaited = self.is_awaited();
        let is_job =
            self.node.get("deploy.mode").is_some_and(|it| it.text().is_ok_and(|it| it.ends_with("-job")));
        let is_one_off = is_awaited || is_job || self.node.get("x-mesos.schedule").is_some();
        let default = default_restart(self.node, is_one_off);
        let (mut restart, mut attempts) =
            self.node.optional("restart", parse_restart)?.unwrap_or((default, None));
        if let Some(policy) = self.node.get("deploy.restart_policy") {
            let conditions =
                [("any", Restart::Always), ("on-failure", Restart::OnFailure), ("none", Restart::No)];
            restart = match policy.get("condition") {
                // Docker also takes the values of `restart` here.
                Some(node) => parse_restart(node).map(|(it, _)| it).or_else(|_| node.one_of(&conditions))?,
                None => restart,
            };
            if restart == Restart::OnFailure || is_job && restart == Restart::Always {
                attempts = policy.optional("max_attempts", Node::count)?.or(attempts);
            }
            if let Some(seconds) = policy.optional("delay", units::whole_seconds)? {
                self.spec.template.restart.backoff.initial_seconds = seconds.into();
            }
        }
        if is_awaited && restart == Restart::Always {
            return Err(self
                .node
                .diagnostic("another service waits for its completion, so it cannot restart always"));
        } else if is_job && restart == Restart::Always {
            // As in Swarm, a job that has completed is not restarted.
            restart = Restart::OnFailure;
        }
        if is_awaited || is_job {
            self.spec.mode = if self.spec.mode.is_global() { Mode::GlobalOnce } else { Mode::Once };
        }
        let policy = &mut self.spec.template.restart;
        (policy.condition, policy.max_restarts) =
            (restart, attempts.filter(|it| *it > 0 && restart == Restart::OnFailure));
        Ok(())
    }

    pub(super) fn schedule(&mut self) -> Result<()> {
        let Some(cron) = self.node.get("x-mesos.schedule") else { return Ok(()) };
        let schedule = Schedule {
            cron: cron.string()?,
            time_zone: self.node.optional("x-mesos.time_zone", Node::string)?,
        };
        schedule.recurrence().map_err(|error| cron.diagnostic(error))?;
        if self.spec.mode.is_global() {
            return Err(cron.diagnostic("cannot be combined with a global mode"));
        }
        self.spec.mode = Mode::Scheduled(schedule);
        Ok(())
    }

    /// Returns whether another service waits for this one to complete.
    fn is_awaited(&self) -> bool {
        let mut dependents = self.active.iter().filter_map(|(_, it)| it.peek("depends_on")?.peek(self.name));
        dependents.any(|it| condition(it) == Ok(Condition::Completed))
    }

    /// Warns if several instances write to one volume at the same time. A database's lock file does not protect it,
    /// because each container has its own process IDs.
    pub(super) fn check_writers(&self) {
        let Some(volume) = self.spec.template.volumes.values().find(|it| !it.read_only) else { return };
        let remedy = if self.spec.instances > 1 {
            "one replica"
        } else if self.spec.capacity() == Capacity::START_FIRST {
            "`order: stop-first`"
        } else {
            return;
        };
        let name = &volume.name;
        self.warn(
            self.node,
            format!(
                "several instances would write to the volume `{name}` at once; a database needs {remedy}"
            ),
        );
    }

    /// By default, an update replaces one instance at a time, and stops it first.
    pub(super) fn update_policy(&mut self, timing: HealthTiming) -> Result<()> {
        let (node, mut policy) = (self.node, RolloutPolicy { parallelism: 1, ..RolloutPolicy::default() });
        let mut capacity = Capacity::STOP_FIRST;
        if let Some(config) = node.get("deploy.update_config") {
            let actions = [
                ("rollback", FailureAction::Rollback),
                ("pause", FailureAction::Pause),
                ("continue", FailureAction::Continue),
            ];
            policy.on_failure =
                config.optional("failure_action", |it| it.one_of(&actions))?.unwrap_or_default();
            policy.parallelism = config.optional("parallelism", Node::count)?.unwrap_or(1) as usize;
            let monitor = config.optional("monitor", units::seconds)?.unwrap_or(policy.min_healthy_seconds);
            policy.min_healthy_seconds =
                monitor.max(config.optional("delay", units::seconds)?.unwrap_or(0.0));
            config.accept("max_failure_ratio", &["0"]);
            let orders = [("start-first", Capacity::START_FIRST), ("stop-first", Capacity::STOP_FIRST)];
            capacity = config.optional("order", |it| it.one_of(&orders))?.unwrap_or(capacity);
        }
        let deadline = timing.deadline(policy.min_healthy_seconds).max(policy.deadline_seconds);
        let seconds = |key, default| node.optional(key, units::seconds).map(|it| it.unwrap_or(default));
        self.spec.template.at_most_once = node.optional("x-mesos.at_most_once", Node::boolean)?;
        self.spec.update.capacity = Some(capacity);
        self.spec.update.rollout = Some(RolloutPolicy {
            deadline_seconds: seconds("x-mesos.deadline", deadline)?,
            shutdown_delay_seconds: seconds("x-mesos.shutdown_delay", policy.shutdown_delay_seconds)?,
            canaries: node.optional("x-mesos.canaries", Node::count)?.unwrap_or(0) as usize,
            auto_promote: node.flag("x-mesos.auto_promote")?,
            ..policy
        });
        Ok(())
    }
}

/// Returns the names in a service's `links` and `depends_on`, each with its node.
pub(super) fn dependencies_of(service: &Node) -> Result<Vec<(&str, &Node)>> {
    let mut dependencies = Vec::new();
    for link in service.list("links") {
        dependencies.push((network::split_link(link)?.0, link));
    }
    dependencies.extend(service.entries("depends_on")?);
    Ok(dependencies)
}

/// Returns the restart policy of a service that names no condition.
fn default_restart(service: &Node, is_one_off: bool) -> Restart {
    let deploy = |key| service.peek("deploy").and_then(|deploy| deploy.peek(key));
    let policy = deploy("restart_policy");
    let limits_attempts = policy.is_some_and(|policy| policy.peek("max_attempts").is_some());
    let is_for_swarm = policy.or(deploy("replicas")).or(deploy("mode")).is_some();
    if is_one_off && policy.is_none() {
        Restart::No
    } else if is_for_swarm && !is_one_off && !limits_attempts {
        // Swarm's default. A worker may exit with 0 after so many jobs.
        Restart::Always
    } else {
        // Docker's default is `no`. This suits both setup scripts and servers.
        Restart::OnFailure
    }
}

fn condition(dependency: &Node) -> Result<Condition> {
    let conditions = [
        ("service_started", Condition::Started),
        ("service_healthy", Condition::Healthy),
        ("service_completed_successfully", Condition::Completed),
    ];
    Ok(dependency.optional("condition", |it| it.one_of(&conditions))?.unwrap_or(Condition::Started))
}

fn parse_restart(node: &Node) -> Result<(Restart, Option<u32>)> {
    if let Some(Ok(attempts)) = node.text()?.strip_prefix("on-failure:").map(str::parse) {
        return Ok((Restart::OnFailure, Some(attempts)));
    }
    let policies = [
        ("no", Restart::No),
        ("always", Restart::Always),
        ("unless-stopped", Restart::Always),
        ("on-failure", Restart::OnFailure),
    ];
    Ok((node.one_of(&policies)?, None))
}
