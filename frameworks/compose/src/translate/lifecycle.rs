//! When the instances of a service start, restart and are replaced.

use mesos_services::definition::extensions::lifecycle::{DependencyCondition, Restart, Schedule};
use mesos_services::definition::extensions::update::{FailureAction, UpdatePolicy};
use serde_json::json;

use super::{Service, network, units};
use crate::diagnostic::Result;
use crate::node::Node;

/// The longest default deadline of an upgrade.
const DEADLINE_SECONDS_MAX: f64 = 86_400.0;

/// A command without a restart policy counts as a server once it has run for this long.
const SCRIPT_SECONDS_MAX: u32 = 60;
/// Programs that count as servers from the start. Files often give them a `command` only to pass options.
const SERVERS: [&str; 7] =
    ["mariadbd", "memcached", "mongod", "mysqld", "postgres", "redis-server", "valkey-server"];
/// Images that pass a `command` of options to one of [`SERVERS`].
const SERVER_IMAGES: [&str; 7] = ["mariadb", "memcached", "mongo", "mysql", "postgres", "redis", "valkey"];

impl Service<'_> {
    pub(super) fn dependencies(&mut self) -> Result<()> {
        let mut dependencies = Vec::new();
        for link in self.node.list("links") {
            dependencies.push((network::split_link(link)?.0, link));
        }
        dependencies.extend(self.node.entries("depends_on")?);
        for (name, node) in dependencies {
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
            if condition == DependencyCondition::Healthy && other.get("healthcheck.test").is_none() {
                self.warn(
                    node,
                    format!("`{name}` has no `healthcheck.test`, so it counts as healthy once it runs"),
                );
            }
            self.extensions.lifecycle.conditions.insert(self.target.id(name), condition);
        }
        self.app["dependencies"] = self.extensions.lifecycle.conditions.keys().cloned().collect();
        Ok(())
    }

    pub(super) fn restart(&mut self) -> Result<()> {
        let (mut restart, mut attempts) =
            self.node.optional("restart", parse_restart)?.unwrap_or((self.default_restart(), None));
        if let Some(policy) = self.node.get("deploy.restart_policy") {
            let conditions =
                [("any", Restart::Always), ("on-failure", Restart::OnFailure), ("none", Restart::No)];
            restart = match policy.get("condition") {
                // Docker also takes the values of `restart` here.
                Some(node) => parse_restart(node).map(|(it, _)| it).or_else(|_| node.one_of(&conditions))?,
                None => restart,
            };
            if restart == Restart::OnFailure {
                attempts = policy.optional("max_attempts", Node::count)?.or(attempts);
            }
            self.app["backoffSeconds"] = policy.optional("delay", units::whole_seconds)?.into();
        }
        let is_guessed = ["restart", "deploy"].iter().all(|key| self.node.get(key).is_none());
        if is_guessed && restart == Restart::OnFailure {
            self.extensions.lifecycle.finish_within_seconds = Some(SCRIPT_SECONDS_MAX);
            if self.has_image() && self.writes_data() {
                let why = format!(
                    "is restarted unless it exits with 0 within {SCRIPT_SECONDS_MAX} s; set `restart` to `always` for a server, or to `on-failure` for a script"
                );
                self.warn(self.node, why);
            }
        }
        self.extensions.lifecycle.restart = restart;
        self.extensions.lifecycle.max_restarts =
            attempts.filter(|it| *it > 0 && restart == Restart::OnFailure);
        Ok(())
    }

    pub(super) fn schedule(&mut self) -> Result<()> {
        let Some(cron) = self.node.get("x-mesos.schedule") else { return Ok(()) };
        let schedule = Schedule {
            cron: cron.string()?,
            time_zone: self.node.optional("x-mesos.time_zone", Node::string)?,
        };
        schedule.recurrence().map_err(|error| cron.diagnostic(error))?;
        self.extensions.lifecycle.schedule = Some(schedule);
        Ok(())
    }

    /// Docker's default is `no`, and Swarm's is `any`. Files rely on both: for setup scripts, and for servers.
    fn default_restart(&self) -> Restart {
        let has = |keys: &[&str]| keys.iter().any(|key| self.node.get(key).is_some());
        let mut dependents = self.active.iter().filter_map(|(_, it)| it.peek("depends_on")?.peek(self.name));
        let is_job =
            self.node.get("deploy.mode").is_some_and(|it| it.text().is_ok_and(|it| it.ends_with("-job")));
        if has(&["x-mesos.schedule"])
            || dependents.any(|it| condition(it) == Ok(DependencyCondition::Completed))
        {
            Restart::No
        } else if is_job
            || has(&["command", "entrypoint"])
                && !has(&["ports", "expose", "healthcheck", "deploy"])
                && !self.is_known_server()
        {
            Restart::OnFailure
        } else {
            Restart::Always
        }
    }

    fn is_known_server(&self) -> bool {
        let is_in = |names: &[&str], path: &str| {
            let name = path.rsplit('/').next().and_then(|it| it.split([':', '@']).next());
            name.is_some_and(|it| names.contains(&it))
        };
        let Some(image) = self.app["container"]["docker"]["image"].as_str() else { return false };
        let entrypoint = self.extensions.process.entrypoint.iter().flatten().next();
        match entrypoint.map(String::as_str).or(self.app["args"][0].as_str()) {
            Some(program) if !program.starts_with('-') => is_in(&SERVERS, program),
            _ => is_in(&SERVER_IMAGES, image),
        }
    }

    /// Checks whether several instances write to one volume at the same time. A database's lock file does not protect it,
    /// because each container has its own process IDs.
    pub(super) fn check_writers(&self) -> Result<()> {
        let Some(volume) = self.extensions.volumes.values().find(|it| !it.read_only) else { return Ok(()) };
        let remedy = if self.app["instances"].as_u64().is_some_and(|n| n > 1) {
            "one replica"
        } else if self.app["upgradeStrategy"]["maximumOverCapacity"] == 1 {
            "`order: stop-first`"
        } else {
            return Ok(());
        };
        let name = &volume.name;
        let text = format!(
            "several instances would write to the volume `{name}` at once; a database needs {remedy}"
        );
        if self.is_known_server() {
            return Err(self.node.diagnostic(text));
        }
        self.warn(self.node, text);
        Ok(())
    }

    /// `startup_seconds` is how long the health check lets an instance start.
    pub(super) fn update_policy(&mut self, startup_seconds: u32) -> Result<()> {
        let (node, mut policy) = (self.node, UpdatePolicy::default());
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
            if let Some(capacity) =
                config.optional("order", |it| it.one_of(&[("start-first", 1), ("stop-first", 0)]))?
            {
                self.app["upgradeStrategy"] =
                    json!({"minimumHealthCapacity": capacity, "maximumOverCapacity": capacity});
            }
        }
        let writes_on_host = self.volumes.iter().any(|it| it["mode"] == "RW");
        if writes_on_host && self.app["instances"] == 1 && self.app["upgradeStrategy"].is_null() {
            // Two versions of a database must not use one host directory at the same time.
            self.app["upgradeStrategy"] = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
            policy.parallelism = policy.parallelism.max(1);
        }
        let deadline = 2.0 * (policy.min_healthy_seconds + f64::from(startup_seconds));
        let seconds = |key, default| node.optional(key, units::seconds).map(|it| it.unwrap_or(default));
        self.extensions.update = Some(UpdatePolicy {
            deadline_seconds: seconds(
                "x-mesos.deadline",
                deadline.clamp(policy.deadline_seconds, DEADLINE_SECONDS_MAX),
            )?,
            shutdown_delay_seconds: seconds("x-mesos.shutdown_delay", policy.shutdown_delay_seconds)?,
            canaries: node.optional("x-mesos.canaries", Node::count)?.unwrap_or(0) as usize,
            auto_promote: node.flag("x-mesos.auto_promote")?,
            ..policy
        });
        Ok(())
    }
}

fn condition(dependency: &Node) -> Result<DependencyCondition> {
    let conditions = [
        ("service_started", DependencyCondition::Started),
        ("service_healthy", DependencyCondition::Healthy),
        ("service_completed_successfully", DependencyCondition::Completed),
    ];
    Ok(dependency.optional("condition", |it| it.one_of(&conditions))?.unwrap_or(DependencyCondition::Started))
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
