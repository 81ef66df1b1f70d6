//! Tries the flags that an Apache Mesos daemon reports on the parser of our daemon, so that the two cannot disagree.
//!
//! `/flags` shows defaults as well as given values, and shows a JSON flag in protobuf's text format.

use std::collections::BTreeMap;
use std::error::Error as _;

use clap::Command;

use super::report::{Finding, Report, Severity, Subject, listed};
use crate::args::{self, FlagError};

/// The values of a daemon's flags, by name.
pub(super) type Flags = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Daemon {
    Master,
    Agent,
}

/// Flags that decide whether other flags have an effect.
const CONTEXT: [&str; 4] = ["isolation", "containerizers", "enforce_container_disk_quota", "services"];

/// Ignored flags that have no default in Apache Mesos, so an operator has set them for a purpose.
const IGNORED_WITH_PURPOSE: [&str; 7] = [
    "agent_subsystems",
    "ip6",
    "ip6_discovery_command",
    "ip_discovery_command",
    "max_executors_per_agent",
    "perf_events",
    "slave_subsystems",
];

const REPLACE_MODULE: &str = "Remove the flag. Log rotation, oversubscription and JWT authentication are built in, and \
    docs/extend.md shows how to write hooks, isolators and authorizers in Rust.";

pub(super) struct FlagChecker {
    mesos: Command,
    /// The findings for each command line that was tried. Most agents have the same flags.
    tried: BTreeMap<(Daemon, Vec<String>), Option<Finding>>,
}

impl FlagChecker {
    pub(super) fn new(mesos: Command) -> FlagChecker {
        FlagChecker { mesos: args::complete(mesos), tried: BTreeMap::new() }
    }

    pub(super) fn check(&mut self, daemon: Daemon, flags: &Flags, subject: &Subject, report: &mut Report) {
        for (name, value) in flags.iter().filter(|(_, value)| !matches!(value.trim(), "" | "false")) {
            for finding in self.findings(daemon, name, value, flags) {
                report.insert(finding, subject);
            }
        }
    }

    fn findings(&mut self, daemon: Daemon, name: &str, value: &str, all: &Flags) -> Vec<Finding> {
        let found = match (name, value) {
            ("isolation", _) => return value.split(',').filter_map(|it| isolator(it.trim())).collect(),
            ("modules", _) => {
                let quoted = |line: &str| Some(line.split_once('"')?.1.trim_end_matches('"').to_owned());
                let is_name = |line: &&str| line.starts_with("name:") || line.starts_with("file:");
                let names = listed(value.lines().map(str::trim).filter(is_name).filter_map(quoted));
                Some(finding(
                    Severity::Blocker,
                    format!("--modules cannot be loaded: {names}"),
                    REPLACE_MODULE,
                ))
            }
            ("modules_dir" | "resource_provider_config_dir" | "csi_plugin_config_dir", _) => Some(finding(
                Severity::Unchecked,
                format!("--{name}={value} is refused unless the directory is empty"),
                "List the directory on that machine. Replace what it configures, and remove the flag from Apache Mesos or ignore \
                 this finding.",
            )),
            // An agent reports this among its flags, but it is a result of `--isolation=auto`.
            ("isolation_left_out", _) => None,
            ("allocator", "HierarchicalDRF" | "hierarchical")
            | ("resource_estimator" | "qos_controller", "none") => None,
            ("allocator" | "hooks" | "container_logger" | "resource_estimator" | "qos_controller", _) => {
                Some(finding(Severity::Blocker, format!("--{name}={value} names a module"), REPLACE_MODULE))
            }
            ("acls", _) if daemon == Daemon::Master => Some(finding(
                Severity::Note,
                "--acls may hide roles, frameworks and tasks from this check".to_owned(),
                "Pass --credential with a principal that may view all of them. The ACLs themselves carry over. For the built-in \
                 schedulers, allow the principals `services` and `jobs` (docs/apache-security.md#acls).",
            )),
            _ if IGNORED_WITH_PURPOSE.contains(&name) => Some(finding(
                Severity::Note,
                format!("This flag has no effect: {}", args::with_reasons(name)),
                "The daemon starts with a warning. Check that nothing depends on the flag.",
            )),
            _ => self.parse(daemon, name, value, all),
        };
        found.into_iter().collect()
    }

    fn parse(&mut self, daemon: Daemon, name: &str, value: &str, all: &Flags) -> Option<Finding> {
        let (command_name, required) = match daemon {
            Daemon::Master => ("master", &["--work_dir=/"][..]),
            Daemon::Agent => ("agent", &["--work_dir=/", "--master=m"][..]),
        };
        let command = self.mesos.find_subcommand(command_name)?;
        let is_named = |arg: &&clap::Arg| {
            arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|it| it.contains(&name))
        };
        let arg = command.get_arguments().find(is_named);
        if let Some(arg) = arg {
            let kind = arg.get_value_names().and_then(<[_]>::first).map(|it| it.as_str());
            // These values are in another format, or name files of another machine.
            let is_opaque = matches!(kind, Some("JSON" | "FILE" | "DIR"))
                || matches!(name, "master" | "zk")
                || value.contains('\n')
                || value.starts_with("file://");
            if is_opaque || arg.get_default_values().iter().any(|it| it == value) {
                return None;
            }
        }
        // Without a value, nothing is read from this machine's files.
        let tried = if arg.is_some() { format!("--{name}={value}") } else { format!("--{name}") };
        let context = all.iter().filter(|it| CONTEXT.contains(&it.0.as_str()) && it.0 != name);
        let context = context.filter(|_| arg.is_some()).map(|(name, value)| format!("--{name}={value}"));
        let given: Vec<_> = required.iter().map(ToString::to_string).chain(context).chain([tried]).collect();
        let key = (daemon, given);
        if let Some(known) = self.tried.get(&key) {
            return known.clone();
        }
        let found = self.refusal(command_name, name, &key.1).map(|why| {
            let problem = format!("--{name} is refused: {why}");
            finding(Severity::Blocker, problem, "Change or remove the flag for the new daemon.")
        });
        self.tried.insert(key, found.clone());
        found
    }

    /// Returns why the daemon would not start because of the flag `name` in `given`.
    fn refusal(&mut self, daemon: &str, name: &str, given: &[String]) -> Option<String> {
        let normalized = match args::normalize(self.mesos.find_subcommand(daemon)?, given, std::iter::empty())
        {
            Ok(normalized) => normalized,
            Err(FlagError::Refused { why, .. }) => return Some(why.to_owned()),
            Err(error) => return Some(error.to_string()),
        };
        let line = ["mesos".to_owned(), daemon.to_owned()].into_iter().chain(normalized);
        match self.mesos.try_get_matches_from_mut(line) {
            Ok(matches) => match args::check(&self.mesos, &matches, &|_| false) {
                Err(FlagError::IneffectiveFlag(error)) if !error.is_about(name) => None,
                checked => checked.err().map(|error| error.to_string()),
            },
            Err(error) if error.kind() == clap::error::ErrorKind::UnknownArgument => {
                Some("it is not a flag of Apache Mesos or Clusterd".to_owned())
            }
            // Another flag is missing only from this trial.
            Err(error) if error.kind() == clap::error::ErrorKind::MissingRequiredArgument => None,
            Err(error) => Some(error.source().map_or_else(|| first_paragraph(&error), ToString::to_string)),
        }
    }
}

fn first_paragraph(error: &clap::Error) -> String {
    let text = error.to_string();
    let lines = text.trim_start_matches("error: ").lines().take_while(|line| !line.is_empty());
    lines.map(str::trim).collect::<Vec<_>>().join(" ")
}

fn isolator(name: &str) -> Option<Finding> {
    match mesos_agent::check_isolator(name) {
        Ok(None) => None,
        Ok(Some(why)) => Some(finding(
            Severity::Note,
            format!("The isolator {name} has no effect: {why}"),
            "The agent starts with a warning. Tasks that need the isolator are listed as blockers.",
        )),
        Err(error) => Some(finding(
            Severity::Blocker,
            error.to_string(),
            "Remove the isolator from the list. `mesos agent --help` lists the built-in isolators.",
        )),
    }
}

fn finding(severity: Severity, problem: String, advice: &str) -> Finding {
    Finding { severity, problem, advice: advice.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(daemon: Daemon, flags: &[(&str, &str)]) -> Vec<String> {
        let flags = flags.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let mut report = Report::default();
        FlagChecker::new(crate::cli::command()).check(
            daemon,
            &flags,
            &Subject::Agent("a".to_owned()),
            &mut report,
        );
        let text = report.to_string();
        let is_problem =
            |line: &&str| ["blocker: ", "unchecked: ", "note: "].iter().any(|it| line.starts_with(it));
        text.lines().filter(is_problem).map(str::to_owned).collect()
    }

    #[test]
    fn defaults_and_supported_values_are_no_findings() {
        let agent = [
            ("cgroups_enable_cfs", "true"),
            ("containerizers", "docker,mesos"),
            ("default_container_info", "type: MESOS\n"),
            ("docker", "docker"),
            ("ephemeral_ports_per_container", "1024"),
            ("gc_delay", "2days"),
            ("help", "false"),
            ("image_providers", "appc,docker"),
            ("isolation", "cgroups/cpu,posix/disk"),
            ("launcher_dir", "/usr/libexec/mesos"),
            ("master", "zk://z1:2181/mesos"),
            ("work_dir", "/var/lib/mesos"),
        ];
        assert_eq!(problems(Daemon::Agent, &agent), [""; 0]);
        let master = [("allocator", "HierarchicalDRF"), ("quorum", "2"), ("user_sorter", "random")];
        assert_eq!(problems(Daemon::Master, &master), [""; 0]);
    }

    #[test]
    fn each_refused_flag_is_named_with_its_reason() {
        let modules = "libraries {\n  file: \"/lib/log.so\"\n  modules {\n    name: \"org_Logger\"\n  }\n}\n";
        let found = problems(
            Daemon::Agent,
            &[
                ("cgroups_limit_swap", "true"),
                ("docker_ignore_runtime", "true"),
                ("image_provisioner_backend", "aufs"),
                ("isolation", "docker/volume,network/port_mapping"),
                ("modules", modules),
                ("modules_dir", "/etc/modules"),
                ("vendor_flag", "1"),
            ],
        );
        let expected = [
            "blocker: --cgroups_limit_swap is refused: --cgroups_limit_swap has no effect without --isolation=cgroups/mem",
            "blocker: --docker_ignore_runtime is refused: docker/runtime always",
            "blocker: --image_provisioner_backend is refused: invalid value 'aufs'",
            "blocker: --isolation: `network/port_mapping` is not supported",
            "blocker: --modules cannot be loaded: /lib/log.so, org_Logger",
            "blocker: --vendor_flag is refused: it is not a flag",
            "unchecked: --modules_dir=/etc/modules",
            "note: The isolator docker/volume has no effect",
        ];
        assert_eq!(found.len(), expected.len(), "{found:#?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.starts_with(expected), "{found}");
        }
    }
}
