//! Flags of the Apache Mesos daemons that this implementation lacks, but that existing start scripts set.
//!
//! The tables are consulted only for flags that the daemon does not define.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::de::IgnoredAny;

use super::FlagError;

/// How an unsupported flag is handled, with the reason.
#[derive(Clone, Copy)]
enum Handling {
    /// The daemon logs a warning and starts.
    Ignored(&'static str),
    /// The daemon refuses to start, because ignoring the flag would change the behavior that the operator
    /// expects.
    Refused(&'static str),
    /// The value is a directory or a JSON object that lists things. It is refused unless it lists nothing.
    RefusedUnlessEmpty(&'static str),
}

use Handling::{Ignored, Refused, RefusedUnlessEmpty};

const FIXED_ATTEMPT: &str = "the timeout of each authentication attempt is fixed at 5 s";
const NO_APPC: &str = "Appc images are not supported";
const NO_DOCKER_VOLUMES: &str = "the docker/volume isolator is not supported";
const NO_EXECUTOR_LIMIT: &str =
    "only network/port_mapping needs this limit, and that isolator is not supported";
const NO_IP6: &str = "the agent advertises a single address, from --advertise_ip or --ip";
const NO_MODULES: &str = "Apache Mesos modules cannot be loaded";
const NO_NET_CLS: &str = "the agent does not assign net_cls handles to containers";
const NO_OWN_CGROUP: &str = "the agent stays in the cgroups of its systemd unit";
const NO_PERF: &str = "the agent does not sample perf events";
const NO_PORT_MAPPING: &str = "the network/port_mapping isolator is not supported; use network/cni";
const NO_PROVIDERS: &str = "this agent has no resource providers";
const NO_SHAPING: &str = "the agent does not shape traffic; use the `bandwidth` plugin with network/cni";
const NO_SLICE: &str = "executors need no systemd slice; the unit has KillMode=process";
const NO_SOCKETS: &str = "executors reach this agent by TCP only";

const COMMON_FLAGS: &[(&str, Handling)] = &[
    // This flag and `http_cors_allowed_origins` are Clusterd's.
    ("cleanup_log_files", Ignored("old log files are not removed by age; use logrotate or the journal")),
    ("hooks", Refused(NO_MODULES)),
    (
        "http_cors_allowed_origins",
        Ignored("no other origin gets CORS headers; the built-in web UI needs none"),
    ),
    ("initialize_driver_logging", Ignored("only drivers use it")),
    ("ip_discovery_command", Ignored("the command is not run; pass its output as --ip")),
    ("logbufsecs", Ignored("the log is not buffered")),
    ("master_detector", Refused(NO_MODULES)),
    ("memory_profiling", Ignored("/memory-profiler/statistics is always on")),
    ("modules", RefusedUnlessEmpty(NO_MODULES)),
    ("modules_dir", RefusedUnlessEmpty(NO_MODULES)),
];

const MASTER_FLAGS: &[(&str, Handling)] = &[
    ("authentication_v0_timeout", Ignored("the authentication timeout is fixed at 15 s")),
    ("hostname_lookup", Ignored("set the name with --hostname")),
    ("log_auto_initialize", Ignored("the masters in --masters always initialize the registry")),
    ("master_contender", Refused(NO_MODULES)),
    ("max_executors_per_agent", Ignored(NO_EXECUTOR_LIMIT)),
    ("max_executors_per_slave", Ignored(NO_EXECUTOR_LIMIT)),
    ("registry_strict", Ignored("Apache Mesos has also dropped the strict registry")),
];

const AGENT_FLAGS: &[(&str, Handling)] = &[
    ("agent_features", Ignored("all agent capabilities are always enabled")),
    (
        "agent_subsystems",
        Ignored(
            "the agent stays in the cgroups of its systemd unit, and exec sessions need no `container_exec`",
        ),
    ),
    (
        "allowed_devices",
        RefusedUnlessEmpty("cgroups/devices allows a fixed list of devices, and the GPUs of a task"),
    ),
    ("appc_simple_discovery_uri_prefix", Ignored(NO_APPC)),
    ("appc_store_dir", Ignored(NO_APPC)),
    (
        "authentication_backoff_factor",
        Ignored("--registration_backoff_factor also applies to authentication"),
    ),
    ("authentication_timeout_max", Ignored(FIXED_ATTEMPT)),
    ("authentication_timeout_min", Ignored(FIXED_ATTEMPT)),
    ("cgroups_cpu_enable_pids_and_tids_count", Ignored("the statistics of cgroups/cpu are fixed")),
    ("cgroups_destroy_timeout", Ignored("the timeout for destroying a container is fixed")),
    ("cgroups_hierarchy", Ignored("the agent detects the cgroup mounts")),
    ("cgroups_net_cls_primary_handle", Refused(NO_NET_CLS)),
    ("cgroups_net_cls_secondary_handles", Refused(NO_NET_CLS)),
    ("container_logger", Refused(NO_MODULES)),
    (
        "container_ports_isolated_range",
        Refused("network/ports checks all ports, or the agent's with --check_agent_port_range_only"),
    ),
    ("csi_plugin_config_dir", RefusedUnlessEmpty(NO_PROVIDERS)),
    ("disk_profile_adaptor", Refused(NO_MODULES)),
    ("docker_ignore_runtime", Refused("docker/runtime always uses the settings of an image")),
    ("docker_volume_checkpoint_dir", Ignored(NO_DOCKER_VOLUMES)),
    ("docker_volume_chown", Ignored(NO_DOCKER_VOLUMES)),
    ("domain_socket_location", Ignored(NO_SOCKETS)),
    ("egress_burst", Refused(NO_SHAPING)),
    ("egress_ceil_limit", Refused(NO_SHAPING)),
    ("egress_flow_classifier_parent", Ignored(NO_PORT_MAPPING)),
    ("egress_rate_limit_per_container", Refused(NO_SHAPING)),
    ("egress_rate_per_cpu", Refused(NO_SHAPING)),
    ("egress_unique_flow_per_container", Refused(NO_SHAPING)),
    ("ephemeral_ports_per_container", Ignored(NO_PORT_MAPPING)),
    ("eth0_name", Ignored(NO_PORT_MAPPING)),
    ("http_command_executor", Ignored("there is only one command executor")),
    ("http_executor_domain_sockets", Refused(NO_SOCKETS)),
    ("http_heartbeat_interval", Ignored("attached clients get a heartbeat every 30 s")),
    ("ingress_burst", Refused(NO_SHAPING)),
    ("ingress_ceil_limit", Refused(NO_SHAPING)),
    ("ingress_isolate_existing_containers", Ignored(NO_PORT_MAPPING)),
    ("ingress_rate_limit_per_container", Refused(NO_SHAPING)),
    ("ingress_rate_per_cpu", Refused(NO_SHAPING)),
    ("ip6", Ignored(NO_IP6)),
    ("ip6_discovery_command", Ignored(NO_IP6)),
    ("launcher_dir", Ignored("all helper programs are in this binary")),
    ("lo_name", Ignored(NO_PORT_MAPPING)),
    ("maximum_egress_rate_limit", Refused(NO_SHAPING)),
    ("maximum_ingress_rate_limit", Refused(NO_SHAPING)),
    ("minimum_egress_rate_limit", Refused(NO_SHAPING)),
    ("minimum_ingress_rate_limit", Refused(NO_SHAPING)),
    ("network_cni_root_dir_persist", Ignored("network state is always stored in --work_dir")),
    ("network_enable_rate_statistics", Ignored(NO_PORT_MAPPING)),
    ("network_enable_snmp_statistics", Ignored(NO_PORT_MAPPING)),
    ("network_enable_socket_statistics_details", Ignored(NO_PORT_MAPPING)),
    ("network_enable_socket_statistics_summary", Ignored(NO_PORT_MAPPING)),
    ("network_link_speed", Ignored(NO_PORT_MAPPING)),
    ("network_rate_statistics_interval", Ignored(NO_PORT_MAPPING)),
    ("network_rate_statistics_window", Ignored(NO_PORT_MAPPING)),
    ("perf_duration", Ignored(NO_PERF)),
    ("perf_events", Ignored(NO_PERF)),
    ("perf_interval", Ignored(NO_PERF)),
    ("resource_provider_config_dir", RefusedUnlessEmpty(NO_PROVIDERS)),
    ("runtime_dir", Ignored("container state is stored in --work_dir")),
    ("secret_resolver", Refused(NO_MODULES)),
    ("slave_subsystems", Ignored(NO_OWN_CGROUP)),
    ("systemd_enable_support", Ignored(NO_SLICE)),
    ("systemd_runtime_directory", Ignored(NO_SLICE)),
    ("zk_session_timeout", Ignored("the agent's session timeout is fixed")),
];

/// Formats the flags in `--ignored_flags`, each with the reason it has no effect.
pub(crate) fn with_reasons(names: &str) -> String {
    let explained = names.split(',').filter_map(|name| {
        let (_, Ignored(why) | Refused(why) | RefusedUnlessEmpty(why)) =
            COMMON_FLAGS.iter().chain(MASTER_FLAGS).chain(AGENT_FLAGS).find(|it| it.0 == name)?;
        Some(format!("--{name} ({why})"))
    });
    explained.collect::<Vec<_>>().join(", ")
}

/// Returns whether `value` is JSON such as `{"libraries":[]}`, a file with such JSON, or a directory that has only such files.
fn lists_nothing(value: &str) -> bool {
    let is_empty = |json: &str| {
        serde_json::from_str::<BTreeMap<String, Vec<IgnoredAny>>>(json)
            .is_ok_and(|lists| lists.values().all(Vec::is_empty))
    };
    let is_empty_file = |path: &Path| fs::read_to_string(path).is_ok_and(|json| is_empty(&json));
    let path = Path::new(value.strip_prefix("file://").unwrap_or(value));
    match fs::read_dir(path) {
        Ok(mut entries) => entries.all(|entry| entry.is_ok_and(|it| is_empty_file(&it.path()))),
        Err(_) => is_empty(value) || is_empty_file(path),
    }
}

/// Collects the Apache-only flags found on the command line and in the environment.
pub(super) struct ApacheFlags {
    known: Vec<(&'static str, Handling)>,
    ignored: Vec<&'static str>,
}

impl ApacheFlags {
    /// Selects the tables for a subcommand of `mesos`. Only `master` and `agent` have any.
    pub(super) fn of(command: &str) -> ApacheFlags {
        let own = match command {
            "master" => MASTER_FLAGS,
            "agent" => AGENT_FLAGS,
            _ => return ApacheFlags { known: Vec::new(), ignored: Vec::new() },
        };
        ApacheFlags { known: COMMON_FLAGS.iter().chain(own).copied().collect(), ignored: Vec::new() }
    }

    /// Records a flag. Returns false if the Apache Mesos daemon does not have it either. An empty or disabled
    /// flag requests nothing, so it is never rejected.
    pub(super) fn take(&mut self, name: &str, value: Option<&str>) -> Result<bool, FlagError> {
        let is_off = name.starts_with("no_") || matches!(value, Some("" | "false"));
        let known = |name: &str| self.known.iter().find(|(known, _)| *known == name).copied();
        let Some((name, how)) = known(name).or_else(|| known(name.strip_prefix("no_")?)) else {
            return Ok(false);
        };
        match how {
            Refused(why) if !is_off => Err(FlagError::Refused { flag: name.to_owned(), why }),
            RefusedUnlessEmpty(why) if !is_off && !value.is_some_and(lists_nothing) => {
                Err(FlagError::Refused { flag: name.to_owned(), why })
            }
            _ => {
                if !self.ignored.contains(&name) {
                    self.ignored.push(name);
                }
                Ok(true)
            }
        }
    }

    /// Returns the `--ignored_flags` argument, which tells the daemon which flags to warn about.
    pub(super) fn into_argument(self) -> Option<String> {
        (!self.ignored.is_empty()).then(|| format!("--ignored_flags={}", self.ignored.join(",")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{names, normalize};

    fn given(daemon: &str, argument: &str) -> Result<Vec<String>, FlagError> {
        normalize(&clap::Command::new(daemon.to_owned()), &[argument.to_owned()], std::iter::empty())
    }

    #[test]
    fn every_flag_of_apache_mesos_works_or_has_a_reason() {
        let mesos = crate::cli::command();
        for line in include_str!("apache_flags.txt").lines().filter(|line| !line.starts_with('#')) {
            let (daemon, flags) = line.split_once(": ").unwrap();
            let real = names(mesos.find_subcommand(daemon).unwrap());
            for name in flags.split(' ').filter(|name| !real.contains(*name)) {
                match given(daemon, &format!("--{name}=1")) {
                    Ok(arguments) => assert_eq!(arguments, [format!("--ignored_flags={name}")]),
                    Err(error) => assert!(matches!(error, FlagError::Refused { flag, .. } if flag == name)),
                }
                assert!(with_reasons(name).starts_with(&format!("--{name} (")));
            }
        }
    }

    #[test]
    fn the_flags_of_clusterd_are_accepted() {
        for flag in ["--cleanup_log_files=7", "--http_cors_allowed_origins=https://m1:5050"] {
            assert!(given("master", flag).is_ok() && given("agent", flag).is_ok(), "{flag}");
        }
        assert!(given("agent", "--agent_subsystems=container_exec").is_ok());
    }

    #[test]
    fn an_empty_path_is_unset_only_if_that_is_the_default_of_apache_mesos() {
        let mesos = crate::cli::command();
        let given = ["--frameworks_home=", "--credential="].map(str::to_owned);
        let env = [("MESOS_HADOOP_HOME".to_owned(), String::new())].into_iter();
        assert_eq!(
            normalize(mesos.find_subcommand("agent").unwrap(), &given, env).unwrap(),
            ["--credential="]
        );
    }

    #[test]
    fn a_flag_that_is_switched_off_is_not_refused() {
        assert!(given("agent", "--docker_ignore_runtime").is_err());
        assert!(given("agent", "--docker_ignore_runtime=false").is_ok());
        assert!(given("agent", "--no-docker_ignore_runtime").is_ok());
    }

    #[test]
    fn a_flag_that_lists_nothing_is_not_refused() {
        let directory = tempfile::tempdir().unwrap();
        let manifest = directory.path().join("a.json");
        let flags = [
            format!("--modules_dir={}", directory.path().display()),
            format!("--modules=file://{}", manifest.display()),
        ];
        let accepted = || flags.each_ref().map(|flag| given("master", flag).is_ok());
        assert_eq!(accepted(), [true, false], "the manifest does not exist yet");
        fs::write(&manifest, r#"{"libraries":[]}"#).unwrap();
        assert_eq!(accepted(), [true, true]);
        fs::write(&manifest, r#"{"libraries":[{"name":"logger"}]}"#).unwrap();
        assert_eq!(accepted(), [false, false]);
        assert!(given("agent", r#"--allowed_devices={"allowed_devices":[]}"#).is_ok());
        let separate = ["--modules_dir".to_owned(), directory.path().display().to_string()];
        let normalized = || normalize(&clap::Command::new("agent"), &separate, std::iter::empty());
        assert!(normalized().is_err());
        fs::remove_file(&manifest).unwrap();
        assert_eq!(normalized().unwrap(), ["--ignored_flags=modules_dir"]);
    }

    #[test]
    fn a_flag_of_the_daemon_wins_over_the_table() {
        let agent = clap::Command::new("agent").arg(clap::Arg::new("modules").long("modules"));
        assert_eq!(
            normalize(&agent, &["--modules=m".to_owned()], std::iter::empty()).unwrap(),
            ["--modules=m"]
        );
    }
}
