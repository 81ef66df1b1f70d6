//! Validates definitions. Each error holds the path of the invalid field.

mod addresses;
mod app;
mod lifecycle;
mod process;
#[cfg(test)]
mod tests;
mod update;

use std::collections::BTreeSet;
use std::fmt::Display;

pub(super) use app::check as app;
use serde::Serialize;

use super::checks::{Check, CheckTarget};
use super::container::{LinuxInfo, Persistent};
use super::limits::RequestBudget;
use super::parts::{
    Constraint, Env, EnvValue, Fetch, Limit, Network, Port, ResourceLimits, Secrets, Unreachable,
    UpgradeStrategy,
};
use super::{Command, PathId};

/// The maximum number of instances per service.
pub(crate) const INSTANCES_MAX: usize = 100_000;
/// The maximum number of problems reported in one response.
const PROBLEMS_MAX: usize = 100;

/// A validation error, which serializes as the response body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, thiserror::Error)]
#[error("{message}")]
pub struct Invalid {
    /// The HTTP status code.
    #[serde(skip)]
    pub status: u16,
    pub(crate) message: String,
    /// The invalid fields, each with its errors.
    pub details: Vec<Problem>,
}

/// The errors of one field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// The field's path, such as `/upgradeStrategy/minimumHealthCapacity`.
    pub path: String,
    pub errors: Vec<String>,
}

impl Invalid {
    /// A field has the wrong type, or is missing.
    pub fn json(path: impl Into<String>, error: impl Into<String>) -> Invalid {
        Invalid {
            status: 400,
            message: "Invalid JSON".to_owned(),
            details: vec![problem(path.into(), error)],
        }
    }

    /// Converts a deserialization error at `path` as Marathon reports it: a missing field gets its own path, and a value of
    /// the right type but out of range gets status 422 instead of 400.
    ///
    /// This is the only function that inspects the text of an error. `serde_json::Error` has no other way to tell these
    /// cases apart. The prefixes come from `serde::de::Error::{missing_field, invalid_value}`, and a test pins them.
    pub(super) fn from_serde(path: &str, error: &serde_json::Error) -> Invalid {
        let error = error.to_string();
        if let Some((name, _)) = error.strip_prefix("missing field `").and_then(|it| it.split_once('`')) {
            return Invalid::json(format!("{}/{name}", path.trim_end_matches('/')), error);
        }
        if error.starts_with("invalid value") {
            Invalid::value(path, error)
        } else {
            Invalid::json(path, error)
        }
    }

    /// Returns a 422 error for a field with an invalid value.
    pub fn value(path: impl Into<String>, error: impl Into<String>) -> Invalid {
        Invalid::values(vec![problem(path.into(), error)])
    }

    fn values(details: Vec<Problem>) -> Invalid {
        Invalid { status: 422, message: "Object is not valid".to_owned(), details }
    }

    /// Returns the problems in one line.
    pub fn describe(&self) -> String {
        let problems = self.details.iter().map(|it| format!("{}: {}", it.path, it.errors.join(", ")));
        problems.collect::<Vec<_>>().join("; ")
    }

    /// Prefixes all field paths with `outer`, for a nested definition.
    pub(crate) fn within(mut self, outer: &str) -> Invalid {
        self.details.iter_mut().for_each(|it| it.path = format!("{outer}{}", it.path));
        self
    }
}

fn problem(path: String, error: impl Into<String>) -> Problem {
    Problem { path, errors: vec![error.into()] }
}

/// Collects the problems found in one definition.
#[derive(Default)]
struct Validator {
    problems: Vec<Problem>,
    /// Regular expressions that still need validation, with their field paths.
    patterns: Vec<(String, String)>,
}

impl Validator {
    fn reject_if(&mut self, is_wrong: bool, path: impl Display, error: impl Display) {
        if is_wrong && self.problems.len() < PROBLEMS_MAX {
            self.problems.push(problem(path.to_string(), error.to_string()));
        }
    }

    fn result(mut self, budget: &mut RequestBudget) -> Result<(), Invalid> {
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

    fn linux(&mut self, info: Option<&LinuxInfo>, path: &str) {
        if let Some(ipc) = info.and_then(|it| it.ipc_info.as_ref()) {
            self.one_of(
                &ipc.mode,
                &["PRIVATE", "SHARE_PARENT"],
                format_args!("{path}/linuxInfo/ipcInfo/mode"),
            );
        }
    }

    /// Rejects health-check-only fields in a general `check`.
    fn plain_check(&mut self, check: &Check, path: &str) {
        let scheme = check.http.as_ref().and_then(|it| it.scheme.as_deref());
        for (name, is_set) in [
            ("gracePeriodSeconds", check.grace_period_seconds.is_some()),
            ("maxConsecutiveFailures", check.max_consecutive_failures.is_some()),
            ("http/scheme", scheme.is_some_and(|it| it.eq_ignore_ascii_case("https"))),
        ] {
            self.reject_if(is_set, format_args!("{path}/{name}"), "is only supported in health checks");
        }
    }

    fn one_of(&mut self, value: &str, allowed: &[&str], path: impl Display) {
        self.reject_if(
            !allowed.contains(&value),
            path,
            format_args!("must be one of {}", allowed.join(", ")),
        );
    }

    fn id(&mut self, id: &PathId) {
        self.reject_if(*id == PathId::root(), "/id", "must not be empty");
        let last = id.parts().next_back().unwrap_or_default();
        let is_reserved = matches!(last, "restart" | "tasks" | "versions");
        self.reject_if(is_reserved, "/id", "must not end with restart, tasks or versions");
    }

    fn amounts(&mut self, cpus: f64, mem: f64, disk: f64, path: &str) {
        self.reject_if(!(0.001..1e6).contains(&cpus), format_args!("{path}/cpus"), "must be at least 0.001");
        for (name, value) in [("mem", mem), ("disk", disk)] {
            self.reject_if(
                !(0.0..1e12).contains(&value),
                format_args!("{path}/{name}"),
                "must not be less than 0",
            );
        }
    }

    fn limits(&mut self, limits: Option<&ResourceLimits>, cpus: f64, mem: f64, path: &str) {
        let Some(limits) = limits else { return };
        for (rate, limit) in &limits.rates {
            if let Err(error) = rate.check(*limit as f64) {
                self.reject_if(true, format!("{path}/resourceLimits/rates/{rate}"), error);
            }
        }
        for (name, limit, request) in [("cpus", &limits.cpus, cpus), ("mem", &limits.mem, mem)] {
            let path = format!("{path}/resourceLimits/{name}");
            match limit {
                Some(Limit::Word(word)) => {
                    self.reject_if(word != "unlimited", path, "must be a number or `unlimited`")
                }
                Some(Limit::Amount(most)) => {
                    self.reject_if(*most < request, path, "must not be less than the request")
                }
                None => {}
            }
        }
    }

    fn instances(&mut self, n: usize, path: &str) {
        self.reject_if(n > INSTANCES_MAX, path, format_args!("must not be greater than {INSTANCES_MAX}"));
    }

    fn strategy(&mut self, strategy: UpgradeStrategy, has_volumes: bool, path: &str) {
        for (name, value) in [
            ("minimumHealthCapacity", strategy.minimum_health_capacity),
            ("maximumOverCapacity", strategy.maximum_over_capacity),
        ] {
            let path = format!("{path}/{name}");
            self.reject_if(value > 1.0, &path, "is greater than 1");
            self.reject_if(value < 0.0, &path, "is less than 0");
        }
        self.reject_if(
            has_volumes && strategy.maximum_over_capacity > 0.0,
            format_args!("{path}/maximumOverCapacity"),
            "must be 0 with persistent volumes: their data is in one place only",
        );
    }

    fn unreachable(&mut self, strategy: &Unreachable, path: &str) {
        match strategy {
            Unreachable::Disabled(word) => {
                self.reject_if(word != "disabled", path, "must be `disabled` or an object");
            }
            Unreachable::Replace { inactive_after_seconds: inactive, expunge_after_seconds: expunge } => {
                let path = format!("{path}/inactiveAfterSeconds");
                self.reject_if(inactive > expunge, path, "must not be greater than expungeAfterSeconds");
            }
        }
    }

    fn constraints(&mut self, constraints: &[Constraint], path: &str) {
        for (n, constraint) in constraints.iter().enumerate() {
            let path = format!("{path}/{n}");
            self.reject_if(constraint.field_name.is_empty(), &path, "names no field");
            self.one_of(&constraint.operator, &Constraint::OPERATORS, &path);
            if matches!(&*constraint.operator, "LIKE" | "UNLIKE") {
                self.pattern(constraint.value.as_deref(), &path);
            } else if let Some(error) = constraint.value_error() {
                self.reject_if(true, &path, error);
            }
        }
    }

    fn networks(&mut self, networks: &[Network]) {
        for (n, network) in networks.iter().enumerate() {
            let path = format!("/networks/{n}");
            self.one_of(
                &network.mode,
                &["host", "container", "container/bridge"],
                format_args!("{path}/mode"),
            );
            let needs_name = network.mode == "container";
            self.reject_if(
                needs_name && network.name.is_none(),
                format_args!("{path}/name"),
                "must not be empty",
            );
            let is_duplicate =
                networks[..n].iter().any(|it| it.name == network.name && it.mode == network.mode);
            self.reject_if(is_duplicate, path, "is listed twice");
        }
        let first = networks.first().map(|it| &it.mode);
        self.reject_if(networks.iter().any(|it| Some(&it.mode) != first), "/networks", "must not mix modes");
    }

    /// Validates an instance's ports, each given with its field path.
    fn ports<'a>(&mut self, ports: impl Iterator<Item = (String, Port<'a>)>, networks: &[Network]) {
        let (mut names, mut numbers) = (BTreeSet::new(), BTreeSet::new());
        for (path, port) in ports {
            self.one_of(
                port.protocol,
                &["tcp", "udp", "udp,tcp", "tcp,udp"],
                format_args!("{path}/protocol"),
            );
            let is_duplicate = port.name.is_some_and(|name| !names.insert(name));
            self.reject_if(is_duplicate, format_args!("{path}/name"), "must be unique");
            let is_duplicate =
                port.host.is_some_and(|host| host > 0 && !numbers.insert((host, port.protocol)));
            self.reject_if(is_duplicate, &path, "requests the same host port as another port");
            for name in port.networks {
                let is_known = networks.iter().any(|it| it.name.as_ref() == Some(name));
                self.reject_if(
                    !is_known,
                    format_args!("{path}/networkNames"),
                    format_args!("`{name}` is not defined in `networks`"),
                );
            }
            self.reject_if(
                port.host.is_some() && networks.len() > 1 && port.networks.len() != 1,
                format_args!("{path}/networkNames"),
                "must name one network, because there are several",
            );
        }
    }

    fn fetch(&mut self, all: &[Fetch], path: &str) {
        for (n, it) in all.iter().enumerate() {
            let is_wrong = it.uri.is_empty() || it.uri.len() > 1024;
            self.reject_if(is_wrong, format_args!("{path}/{n}/uri"), "must have 1 to 1024 bytes");
        }
    }

    fn secrets(&mut self, secrets: &Secrets) {
        for (name, secret) in secrets {
            let parts = secret.source.trim_start_matches('/').split('/');
            let is_wrong = parts.clone().any(|part| matches!(part, "" | "." | ".."));
            self.reject_if(
                is_wrong,
                format_args!("/secrets/{name}/source"),
                "must be a name, such as db/password",
            );
        }
    }

    fn secret(&mut self, name: &str, secrets: &Secrets, path: impl Display) {
        self.reject_if(
            !secrets.contains_key(name),
            path,
            format_args!("`{name}` is not defined in `secrets`"),
        );
    }

    fn env(&mut self, env: &Env, secrets: &Secrets, path: &str) {
        for (name, value) in env {
            let is_wrong = name.is_empty() || name.contains(['=', '\0']);
            self.reject_if(is_wrong, format_args!("{path}/{name}"), "is not a valid variable name");
            if let EnvValue::Secret { secret } = value {
                self.secret(secret, secrets, format_args!("{path}/{name}/secret"));
            }
        }
    }

    fn persistent(&mut self, volume: &Persistent, path: &str) {
        self.reject_if(volume.size == 0, format_args!("{path}/size"), "must be greater than 0");
        self.one_of(volume.kind(), &["root", "path", "mount"], format_args!("{path}/type"));
        let has_most = volume.max_size.is_some();
        self.reject_if(
            has_most && volume.kind() != "mount",
            format_args!("{path}/maxSize"),
            "is only for the type mount",
        );
        let is_less = volume.max_size.is_some_and(|most| most < volume.size);
        self.reject_if(is_less, format_args!("{path}/maxSize"), "must not be less than the size");
        for (n, constraint) in volume.constraints.iter().enumerate() {
            let is_path =
                constraint.field_name == "path" && matches!(&*constraint.operator, "LIKE" | "UNLIKE");
            let path = format!("{path}/constraints/{n}");
            self.reject_if(!is_path, &path, "must be path, LIKE or UNLIKE, and a regular expression");
            if is_path {
                self.pattern(constraint.value.as_deref(), &path);
            }
        }
    }

    /// Validates a check. `is_known` reports whether a target refers to an existing port.
    fn check(&mut self, check: &Check, is_known: impl Fn(&CheckTarget) -> bool, path: &str) {
        let n_kinds = [check.http.is_some(), check.tcp.is_some(), check.exec.is_some()]
            .iter()
            .filter(|it| **it)
            .count();
        self.reject_if(n_kinds != 1, path, "needs one of http, tcp and exec");
        for (name, target) in [("http", &check.http), ("tcp", &check.tcp)] {
            let Some(target) = target else { continue };
            self.reject_if(
                !is_known(target),
                format_args!("{path}/{name}"),
                "does not refer to an existing port",
            );
            let scheme = target.scheme.as_deref().unwrap_or("HTTP");
            self.one_of(scheme, &["HTTP", "HTTPS", "http", "https"], format_args!("{path}/{name}/scheme"));
        }
        if let Some(exec) = &check.exec {
            self.command(&exec.command, &format!("{path}/exec/command"));
        }
        self.reject_if(
            check.interval_seconds == 0,
            format_args!("{path}/intervalSeconds"),
            "must be greater than 0",
        );
    }

    fn command(&mut self, command: &Command, path: &str) {
        let is_empty = match command {
            Command::Shell(line) => line.is_empty(),
            Command::Argv(arguments) => arguments.is_empty(),
        };
        self.reject_if(is_empty, path, "must not be empty");
    }
}
