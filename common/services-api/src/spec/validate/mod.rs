//! The rules of a valid spec. Each error holds the path of the invalid field.

mod checks;
mod mounts;
mod network;
mod process;

use std::fmt::Display;

use super::{
    Budget, Constraint, INSTANCES_MAX, Invalid, LONG_LIST_MAX, Mode, PathId, Problem, Restart, RolloutPolicy,
    SHORT_LIST_MAX, ServiceSpec, Unreachable, check_count, check_length, length_of,
};

/// The maximum number of problems reported in one response.
const PROBLEMS_MAX: usize = 100;
const NAME_RULE: &str = "must have 1 to 64 letters, digits, `.`, `-` or `_`, and not start with `.`";

fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && !text.starts_with('.')
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
}

impl ServiceSpec {
    /// Checks the rules that do not depend on the cluster. `id` is the service's ID.
    ///
    /// # Errors
    ///
    /// Names up to 100 invalid fields.
    pub fn validate(&self, id: &PathId) -> Result<(), Invalid> {
        self.validate_within(id, &mut Budget::default())
    }

    /// Like [`validate`](Self::validate), for one of the specs that share a request's `budget`.
    pub fn validate_within(&self, id: &PathId, budget: &mut Budget) -> Result<(), Invalid> {
        id.check_size()?;
        budget.charge(check_length(self, length_of(&(&self.template.files, &self.annotations)))?)?;
        self.check_counts()?;
        let mut validator = Validator { id, spec: self, problems: Vec::new(), patterns: Vec::new() };
        validator.id();
        validator.mode();
        validator.process();
        validator.update();
        validator.constraints();
        validator.network();
        validator.mounts();
        validator.checks();
        validator.result(budget)
    }

    /// Runs first, because later checks and the launch compare some lists pairwise.
    fn check_counts(&self) -> Result<(), Invalid> {
        let (template, network) = (&self.template, &self.template.network);
        let of_volumes = template.persistent_volumes().map(|(_, it)| it.constraints.len()).sum::<usize>();
        let counts = [
            (self.needs.len(), LONG_LIST_MAX, "/needs"),
            (template.constraints.len() + of_volumes, SHORT_LIST_MAX, "/template/constraints"),
            (network.attachments.len(), SHORT_LIST_MAX, "/template/network/attachments"),
            (network.aliases.len(), SHORT_LIST_MAX, "/template/network/aliases"),
            (network.extra_hosts.len(), SHORT_LIST_MAX, "/template/network/extra_hosts"),
            // Each port is advertised once per network.
            (
                network.ports.len(),
                LONG_LIST_MAX / network.attachments.len().max(1),
                "/template/network/ports",
            ),
            (template.health_checks.len(), SHORT_LIST_MAX, "/template/health_checks"),
            (template.mounts.len(), SHORT_LIST_MAX, "/template/mounts"),
            (template.labels.len(), LONG_LIST_MAX, "/template/labels"),
            (template.downloads.len(), LONG_LIST_MAX, "/template/downloads"),
        ];
        counts.into_iter().try_for_each(|(n, max, path)| check_count(n, max, path))
    }
}

/// Collects the problems of one spec.
struct Validator<'a> {
    id: &'a PathId,
    spec: &'a ServiceSpec,
    problems: Vec<Problem>,
    /// Regular expressions that still need validation, with their field paths.
    patterns: Vec<(String, String)>,
}

impl Validator<'_> {
    fn reject_if(&mut self, is_wrong: bool, path: impl Display, error: impl Display) {
        if is_wrong && self.problems.len() < PROBLEMS_MAX {
            self.problems.push(Problem::new(path.to_string(), error.to_string()));
        }
    }

    fn result(mut self, budget: &mut Budget) -> Result<(), Invalid> {
        for (path, text) in std::mem::take(&mut self.patterns) {
            if let Err(error) = budget.patterns.check(&text) {
                self.reject_if(true, path, format_args!("needs a valid regular expression: {error}"));
                break;
            }
        }
        if self.problems.is_empty() { Ok(()) } else { Err(Invalid::values(self.problems)) }
    }

    fn pattern(&mut self, text: Option<&str>, path: &str) {
        self.reject_if(text.is_none(), path, "needs a valid regular expression");
        self.patterns.extend(text.map(|text| (path.to_owned(), text.to_owned())));
    }

    fn secret(&mut self, name: &str, path: impl Display) {
        let is_wrong = name.trim_start_matches('/').split('/').any(|part| matches!(part, "" | "." | ".."));
        self.reject_if(is_wrong, path, "must name a secret, such as db/password");
    }

    fn id(&mut self) {
        self.reject_if(*self.id == PathId::root(), "/id", "must not be empty");
        // These words follow an ID in URLs.
        let is_reserved = matches!(self.id.parts().next_back(), Some("restart" | "tasks" | "versions"));
        self.reject_if(is_reserved, "/id", "must not end with restart, tasks or versions");
    }

    fn count(&mut self, n: usize, path: impl Display) {
        self.reject_if(n > INSTANCES_MAX, path, format_args!("must not be greater than {INSTANCES_MAX}"));
    }

    fn mode(&mut self) {
        let ServiceSpec { template, mode, instances, update, .. } = self.spec;
        let (restart, has_canaries) = (template.restart, update.rollout.is_some_and(|it| it.canaries > 0));
        self.count(*instances, "/instances");
        self.reject_if(
            restart.max_restarts.is_some() && restart.condition != Restart::OnFailure,
            "/template/restart/max_restarts",
            "needs the restart policy on-failure",
        );
        self.reject_if(
            restart.backoff.factor < 1.0,
            "/template/restart/backoff/factor",
            "must be at least 1",
        );
        self.reject_if(
            !mode.is_continuous() && restart.condition == Restart::Always,
            "/mode",
            "a service that runs to completion needs the restart policy no or on-failure",
        );
        if let Mode::Scheduled(schedule) = mode {
            if let Err(error) = schedule.recurrence() {
                self.reject_if(true, "/mode/scheduled", error);
            }
            self.reject_if(
                template.has_persistent_volumes() || has_canaries,
                "/mode/scheduled",
                "cannot be combined with canaries, or the persistent volumes of each instance; to keep data between runs, use a \
                 volume of a Compose file",
            );
        }
        self.reject_if(
            mode.is_global() && *instances > 1,
            "/instances",
            "must be 1 for a global service, which runs once on each agent, or 0 to suspend it",
        );
        self.reject_if(
            mode.is_global() && has_canaries,
            "/update/rollout/canaries",
            "must be 0 for a global service; set parallelism to 1 to upgrade one agent at a time",
        );
    }

    fn update(&mut self) {
        let capacity = self.spec.capacity();
        for (name, value) in [("min_available", capacity.min_available), ("max_surge", capacity.max_surge)] {
            self.reject_if(value > 1.0, format_args!("/update/capacity/{name}"), "is greater than 1");
            self.reject_if(value < 0.0, format_args!("/update/capacity/{name}"), "is less than 0");
        }
        self.reject_if(
            self.spec.template.has_persistent_volumes() && capacity.max_surge > 0.0,
            "/update/capacity/max_surge",
            "must be 0 with persistent volumes: their data is in one place only",
        );
        self.reject_if(
            self.spec.needs_lease() && self.spec.mode.is_continuous() && capacity.max_surge > 0.0,
            "/update/capacity/max_surge",
            "must be 0 for a service that runs at most once; it cannot start first",
        );
        self.reject_if(
            self.spec.needs_lease() && self.spec.runs_in_docker(),
            "/template/at_most_once",
            "cannot be enforced in Docker Engine; use the container type MESOS",
        );
        if let Unreachable::Replace { after_seconds, forget_after_seconds } = self.spec.on_unreachable() {
            self.reject_if(
                after_seconds > forget_after_seconds,
                "/unreachable/replace/after_seconds",
                "must not be later than the instance is forgotten",
            );
        }
        if let Some(policy) = self.spec.update.rollout {
            self.rollout(policy);
        }
    }

    fn rollout(&mut self, policy: RolloutPolicy) {
        let path = |name: &str| format!("/update/rollout/{name}");
        for (name, seconds) in [
            ("min_healthy_seconds", policy.min_healthy_seconds),
            ("shutdown_delay_seconds", policy.shutdown_delay_seconds),
            ("deadline_seconds", policy.deadline_seconds),
        ] {
            let most = RolloutPolicy::SECONDS_MAX;
            self.reject_if(
                !(0.0..=most).contains(&seconds),
                path(name),
                format_args!("must be between 0 and {most}"),
            );
        }
        self.reject_if(
            policy.deadline_seconds <= policy.min_healthy_seconds,
            path("deadline_seconds"),
            format_args!("must be longer than the minimum healthy time of {} s", policy.min_healthy_seconds),
        );
        self.count(policy.parallelism, path("parallelism"));
        self.count(policy.canaries, path("canaries"));
        self.reject_if(policy.auto_promote && policy.canaries == 0, path("auto_promote"), "needs canaries");
        self.reject_if(
            self.spec.stops_first() && policy.canaries > 0,
            path("canaries"),
            "must be 0 with volumes or `at_most_once`, which allow no extra instance",
        );
    }

    fn constraints(&mut self) {
        for (n, constraint) in self.spec.template.constraints.iter().enumerate() {
            let (path, operator) = (format!("/template/constraints/{n}"), constraint.operator.as_str());
            self.reject_if(constraint.field_name.is_empty(), &path, "names no field");
            self.reject_if(
                !Constraint::OPERATORS.contains(&operator),
                &path,
                format_args!("must be one of {}", Constraint::OPERATORS.join(", ")),
            );
            if matches!(operator, "LIKE" | "UNLIKE") {
                self.pattern(constraint.value.as_deref(), &path);
            } else if let Some(error) = constraint.value_error() {
                self.reject_if(true, &path, error);
            }
            let selects_agents = match operator {
                "IS" | "LIKE" | "UNLIKE" => true,
                "CLUSTER" => constraint.value.as_ref().is_some_and(|value| !value.is_empty()),
                _ => matches!(constraint.field_name.as_str(), "hostname" | "@hostname"),
            };
            self.reject_if(
                self.spec.mode.is_global() && !selects_agents,
                &path,
                "a global service selects its agents with IS, LIKE or UNLIKE",
            );
        }
    }
}
