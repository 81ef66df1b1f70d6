//! Detects flags that have no effect in some combinations. Clap's `requires` and `conflicts_with` only test
//! whether a flag is present, not whether it is disabled or came from the environment.

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::verbs::filter_of;
use crate::commands::run::RunFlags;

/// The condition under which a flag has an effect.
#[derive(Clone, Copy, Debug)]
enum Requirement {
    /// One of these arguments has a value, and is not a switch that is off. Defaults count.
    With(&'static [&'static str]),
    /// None of these arguments is given.
    Without(&'static [&'static str]),
    /// `--isolation` or `--containerizers` contains one of these names.
    Isolator(&'static [&'static str]),
    /// The command prints a list, i.e. it is not `show NAME`.
    List,
    /// The command never uses the flag, for the given reason.
    Never(&'static str),
}
use Requirement::{Isolator, List, Never, With, Without};

const LISTS: &[&str] = &["agents", "frameworks", "admin masters", "offers", "roles", "tasks"];
const REVISION_COMMANDS: &[&str] =
    &["run", "deploy", "stop", "scale", "restart", "promote", "rollback", "rm"];
const AGENT: &[&str] = &["agent"];

/// The commands a rule applies to, the argument IDs, and the arguments' requirement.
type Rule<'a> = (&'a [&'a str], &'a [&'a str], Requirement);

/// Violations are errors, because the command would not do what the flag requests.
#[rustfmt::skip]
const REFUSED: &[Rule] = &[
    (LISTS, &["sort", "watch", "until"], List),
    (&["events"], &["until"], Never("events never change; use it with the list of tasks or agents")),
    (REVISION_COMMANDS, &["timeout"], With(&["wait"])),
    (&["secrets set"], &["timeout", "force"], With(&["roll"])),
    (&["secrets set"], &["timeout"], With(&["wait"])),
    (&["run"], &["time_zone"], With(&["cron"])),
    (&["execute"], &["secret_env", "secret_mount", "cpus", "mem", "disk", "gpus"], Without(&["task", "task_group"])),
    (&["execute"], &["argv", "env", "uris", "resources", "image", "containerizer", "volumes", "shell"], Without(&["task", "task_group"])),
    (&["execute"], &["instances", "tty"], Without(&["task_group"])),
    (&["logs"], &["stdout", "stderr"], Without(&["agent", "leader"])),
    (&["pi", "particles"], &["keys", "credential"], With(&["master", "context"])),
    (&["particles"], &["count", "seed"], Without(&["input"])),
    (&["simulate"], &["compare", "sweep", "summary", "plot"], With(&["scenario"])),
    (&["join"], &["port", "services_port", "master_flag"], With(&["master"])),
    (&["local"], &["services_port", "services_user", "dns_port"], With(&["services"])),
    (&["local"], &["services", "services_port", "services_user", "dns_port"], Without(&["chaos"])),
    (&["master"], &["services_port", "services_role", "services_subnet", "dns_port"], With(&["services"])),
    (AGENT, &["cgroups_enable_cfs"], Isolator(&["cgroups/cpu", "cgroups/all", "cgroups", "docker"])),
    (AGENT, &["cgroups_limit_swap"], Isolator(&["cgroups/mem", "cgroups/all", "cgroups"])),
    (AGENT, &["cgroups_pids_max"], Isolator(&["cgroups/pids", "cgroups/all"])),
    (AGENT, &["enforce_container_disk_quota"], Isolator(&["disk/du", "disk/xfs", "posix/disk"])),
    (AGENT, &["xfs_kill_containers"], Isolator(&["disk/xfs"])),
    (AGENT, &["xfs_kill_containers"], With(&["enforce_container_disk_quota"])),
    (AGENT, &["enforce_container_ports"], Isolator(&["network/ports"])),
    (AGENT, &["effective_capabilities", "bounding_capabilities"], Isolator(&["linux/capabilities"])),
    (AGENT, &["seccomp_profile_name"], Isolator(&["linux/seccomp"])),
    (AGENT, &["disallow_sharing_agent_pid_namespace"], Isolator(&["namespaces/pid"])),
    (AGENT, &["disallow_sharing_agent_ipc_namespace"], Isolator(&["namespaces/ipc"])),
    (AGENT, &["nvidia_gpu_devices"], Isolator(&["gpu/nvidia"])),
];

/// Violations are warnings. These flags only tune a disabled feature, and start scripts for Apache Mesos tend
/// to set them on every host.
#[rustfmt::skip]
const WARNED: &[Rule] = &[
    (&["master"], &["preemption_grace"], With(&["preemption"])),
    (&["master"], &["zk_session_timeout"], With(&["zk"])),
    (&["master"], &["http_framework_authenticators"], With(&["authenticate_http_frameworks", "keys"])),
    (AGENT, &["docker_socket", "docker_stop_timeout", "docker_remove_delay", "docker_kill_orphans"], Isolator(&["docker"])),
    (AGENT, &["docker_registry", "docker_registry_mirrors", "docker_store_dir", "image_gc_config", "image_pull_timeout", "image_providers", "image_provisioner_backend", "image_semantics"], Isolator(&["docker/runtime"])),
    (AGENT, &["docker_config", "sandbox_directory"], Isolator(&["docker/runtime", "docker"])),
    (AGENT, &["network_cni_plugins_dir", "network_cni_config_dir", "network_cni_metrics", "network_bridge_pool"], Isolator(&["network/cni"])),
    (AGENT, &["default_container_dns"], Isolator(&["network/cni", "docker"])),
    (AGENT, &["check_agent_port_range_only", "container_ports_watch_interval"], Isolator(&["network/ports"])),
    (AGENT, &["container_disk_watch_interval"], Isolator(&["disk/du", "disk/xfs", "posix/disk"])),
    (AGENT, &["xfs_project_range", "xfs_quota_headroom"], Isolator(&["disk/xfs"])),
    (AGENT, &["seccomp_config_dir"], Isolator(&["linux/seccomp"])),
    (AGENT, &["default_container_shm_size"], Isolator(&["namespaces/ipc"])),
    (AGENT, &["host_path_volume_force_creation"], Isolator(&["filesystem/linux"])),
];

/// A flag that has no effect.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{flag} has no effect {circumstance}")]
pub(crate) struct IneffectiveFlag {
    flag: String,
    circumstance: String,
}

impl IneffectiveFlag {
    /// `name` has no leading dashes.
    pub(crate) fn is_about(&self, name: &str) -> bool {
        self.flag.strip_prefix("--") == Some(name)
    }
}

/// A parsed command line.
pub(super) struct Invocation<'a> {
    /// The command and subcommand, e.g. `secrets set`.
    pub(super) path: &'a str,
    pub(super) command: &'a clap::Command,
    pub(super) matches: &'a ArgMatches,
    /// Returns whether an environment variable sets the named flag.
    pub(super) is_in_environment: &'a dyn Fn(&str) -> bool,
}

impl Invocation<'_> {
    /// Returns the flags to warn about, or the first rejected flag as an error.
    pub(super) fn check(&self) -> Result<Vec<IneffectiveFlag>, IneffectiveFlag> {
        let spec_flags = if self.path == "run" { RunFlags::spec_flags() } else { Vec::new() };
        let ids = Vec::from_iter(spec_flags.iter().map(String::as_str));
        let of_run: [Rule; 2] = [
            (&["run"], &ids, Without(&["one_off"])),
            (&["run"], &ids, With(&["arguments", "image", "update"])),
        ];
        match self.violations(&[REFUSED, &of_run].concat()).into_iter().next() {
            Some(refused) => Err(refused),
            None => Ok(self.violations(WARNED)),
        }
    }

    fn violations(&self, rules: &[Rule]) -> Vec<IneffectiveFlag> {
        // A daemon's environment is its configuration. A shell's environment holds defaults for many
        // commands, and no command has to use them all.
        let is_daemon = matches!(self.path, "master" | "agent");
        let is_meant =
            |id: &str| is_daemon || !(self.is_in_environment)(self.name(id).trim_start_matches('-'));
        let mut found = Vec::new();
        for (_, ids, need) in rules.iter().filter(|(commands, ..)| commands.contains(&self.path)) {
            let Some(circumstance) = self.unmet(*need) else { continue };
            let given = ids.iter().filter(|id| self.is_given(id) && is_meant(id));
            found.extend(
                given.map(|id| IneffectiveFlag { flag: self.name(id), circumstance: circumstance.clone() }),
            );
        }
        found
    }

    fn unmet(&self, need: Requirement) -> Option<String> {
        let any = |names: Vec<String>| format!("without {}", names.join(" or "));
        match need {
            With(ids) if ids.iter().any(|id| self.is_on(id)) => None,
            With(ids) => Some(any(ids.iter().map(|id| self.name(id)).collect())),
            Without(ids) => {
                ids.iter().find(|id| self.is_given(id)).map(|id| format!("with {}", self.name(id)))
            }
            Isolator(names) => {
                let lists = [self.value("isolation"), self.value("containerizers")];
                let enables = |given: &str| match given.trim() {
                    // The agent refuses a restriction whose isolator it has to leave out.
                    mesos_agent::AUTO => names.iter().any(|name| mesos_agent::AUTO_ISOLATORS.contains(name)),
                    given => names.contains(&given),
                };
                let has = lists.iter().flatten().flat_map(|it| it.split(',')).any(enables);
                let flag = |name: &&str| match *name {
                    "docker" => Some("--containerizers=docker".to_owned()),
                    // Deprecated aliases.
                    "cgroups" | "posix/disk" => None,
                    name => Some(format!("--isolation={name}")),
                };
                (!has).then(|| any(names.iter().filter_map(flag).collect()))
            }
            List => matches!(filter_of(self.matches)[..], ["show" | "inspect", ..])
                .then(|| "with `show`".to_owned()),
            Never(why) => Some(format!("here: {why}")),
        }
    }

    fn value(&self, id: &str) -> Option<&str> {
        self.matches.try_get_raw(id).ok()??.next()?.to_str()
    }

    fn is_on(&self, id: &str) -> bool {
        match self.matches.try_get_one::<bool>(id) {
            Ok(is_on) => is_on == Some(&true),
            Err(_) => self.value(id).is_some(),
        }
    }

    /// A disabled flag does not count as given, except for `--no-shell`.
    fn is_given(&self, id: &str) -> bool {
        self.is_on(id) && self.matches.value_source(id) == Some(ValueSource::CommandLine)
            || id == "shell" && self.is_on("no-shell")
    }

    fn arg(&self, id: &str) -> Option<&clap::Arg> {
        self.command.get_arguments().find(|arg| arg.get_id() == id)
    }

    /// Returns the user-facing name of an argument ID: `--uri` for `uris`, `SCENARIO` for a positional
    /// argument.
    fn name(&self, id: &str) -> String {
        self.arg(id).and_then(clap::Arg::get_long).map_or_else(
            || {
                self.arg(id)
                    .and_then(|it| it.get_value_names()?.first())
                    .map_or(id.to_uppercase(), ToString::to_string)
            },
            |long| format!("--{}", long.trim_start_matches("no-")),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_names_arguments_that_exist() {
        let mesos = crate::cli::command();
        for (paths, ids, need) in REFUSED.iter().chain(WARNED) {
            let others = match need {
                With(others) | Without(others) => *others,
                _ => &[],
            };
            for path in *paths {
                let command =
                    path.split(' ').fold(&mesos, |above, name| above.find_subcommand(name).unwrap());
                for id in ids.iter().chain(others) {
                    assert!(
                        command.get_arguments().any(|arg| arg.get_id() == id),
                        "`mesos {path}` has no {id}"
                    );
                }
            }
        }
    }

    #[test]
    fn every_flag_whose_help_names_an_isolator_has_a_rule() {
        let mesos = crate::cli::command();
        for arg in mesos.find_subcommand("agent").unwrap().get_arguments() {
            let (id, help) =
                (arg.get_id().as_str(), arg.get_help().map(ToString::to_string).unwrap_or_default());
            let needs_one = help
                .strip_prefix("With ")
                .and_then(|it| it.split(' ').next())
                .is_some_and(|it| it.contains('/'));
            // This flag is on by default and only matters with a resource estimator.
            if needs_one && id != "revocable_cpu_low_priority" {
                assert!(REFUSED.iter().chain(WARNED).any(|(_, ids, _)| ids.contains(&id)), "--{id}");
            }
        }
    }

    #[test]
    fn a_flag_without_an_effect_is_refused_or_warned_of_by_name() {
        let outcome = |line: &str, variable: &str| {
            let mesos = crate::args::complete(crate::cli::command());
            let line = line.replace("agent ", "agent --master=m --work_dir=/w ");
            let matches =
                mesos.clone().try_get_matches_from(["mesos"].into_iter().chain(line.split(' '))).unwrap();
            match crate::args::check(&mesos, &matches, &|name| name == variable) {
                Ok(warnings) => warnings.iter().map(|it| format!("warning: {it}")).collect(),
                Err(error) => error.to_string(),
            }
        };
        for (line, expected) in [
            ("master --services_port=1", "--services_port has no effect without --services"),
            ("master --services=false --dns_port=1", "--dns_port has no effect without --services"),
            ("master --services --services_port=1", ""),
            ("execute --task={} --uri=x", "--uri has no effect with --task"),
            ("execute --task={} --no-shell", "--shell has no effect with --task"),
            ("scale web 1 --no-wait --timeout=1s", "--timeout has no effect without --wait"),
            ("scale web 1 --timeout=1s", ""),
            ("run web --cpus=2", "--cpus has no effect without COMMAND or --image or --update"),
            ("run web --cpus=2 -- false", ""),
            ("run --one-off web --cpus=2 -- true", "--cpus has no effect with --one-off"),
            ("tasks show web -w", "--watch has no effect with `show`"),
            ("simulate --plot=x", "--plot has no effect without SCENARIO"),
            (
                "agent --enforce_container_ports",
                "--enforce_container_ports has no effect without --isolation=network/ports",
            ),
            ("agent --enforce_container_ports=false", ""),
            ("agent --isolation=auto --cgroups_enable_cfs --docker_registry=/images", ""),
            ("agent --cgroups_enable_cfs --containerizers=docker,mesos", ""),
            (
                "agent --docker_socket=/s",
                "warning: --docker_socket has no effect without --containerizers=docker",
            ),
        ] {
            assert_eq!(outcome(line, ""), expected, "{line}");
        }
        assert_eq!(outcome("run web --user=ada", "user"), "");
        assert_eq!(outcome("pi --keys=/k", "keys"), "", "a default of the shell");
    }
}
