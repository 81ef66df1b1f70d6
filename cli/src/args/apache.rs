//! Flags of Apache's daemons that this program does not have. Existing start scripts set them.
//!
//! A flag that the daemon has is never looked up here.

use super::FlagError;

/// What happens when such a flag is given, and the reason.
#[derive(Clone, Copy)]
enum Use {
    /// The daemon starts without it, and warns.
    Ignored(&'static str),
    /// The daemon does not start: without the flag it would do something else than the operator expects.
    Refused(&'static str),
}

use Use::{Ignored, Refused};

const FIXED_ATTEMPT: &str = "each attempt to authenticate may take 5 s";
const NO_APPC: &str = "Appc images are not supported";
const NO_DOCKER_VOLUMES: &str = "there is no isolator docker/volume";
const NO_EXECUTOR_LIMIT: &str = "only network/port_mapping needs this limit, and there is no such isolator";
const NO_IP6: &str = "this agent announces one address, that of --advertise_ip or --ip";
const NO_MODULES: &str = "modules of Apache Mesos cannot be loaded here";
const NO_NET_CLS: &str = "this agent gives containers no net_cls handles";
const NO_OWN_CGROUP: &str = "the agent does not limit itself; set limits in its systemd unit";
const NO_PERF: &str = "this agent samples no perf events";
const NO_PORT_MAPPING: &str = "there is no isolator network/port_mapping; use network/cni";
const NO_PROVIDERS: &str = "this agent has no resource providers";
const NO_SHAPING: &str = "this agent does not limit traffic; use the plugin `bandwidth` with network/cni";
const NO_SLICE: &str = "executors need no systemd slice; the unit has KillMode=process";
const NO_SOCKETS: &str = "executors reach this agent by TCP only";

const OF_BOTH: &[(&str, Use)] = &[
    ("hooks", Refused(NO_MODULES)),
    ("initialize_driver_logging", Ignored("only drivers use it")),
    ("ip_discovery_command", Ignored("no command is run; give its result as --ip")),
    ("logbufsecs", Ignored("the log is written at once")),
    ("master_detector", Refused(NO_MODULES)),
    ("memory_profiling", Ignored("/memory-profiler/statistics is always on")),
    ("modules", Refused(NO_MODULES)),
    ("modules_dir", Refused(NO_MODULES)),
];

const OF_MASTER: &[(&str, Use)] = &[
    ("authentication_v0_timeout", Ignored("each authentication may take 15 s")),
    ("hostname_lookup", Ignored("set the name with --hostname")),
    ("log_auto_initialize", Ignored("the masters of --masters always begin their registry themselves")),
    ("master_contender", Refused(NO_MODULES)),
    ("max_executors_per_agent", Ignored(NO_EXECUTOR_LIMIT)),
    ("max_executors_per_slave", Ignored(NO_EXECUTOR_LIMIT)),
    ("publish_per_framework_metrics", Ignored("up to 1,000 frameworks always have metrics")),
    ("registry_strict", Ignored("Apache Mesos has given up the strict registry, too")),
];

const OF_AGENT: &[(&str, Use)] = &[
    ("agent_features", Ignored("this agent always has all its capabilities")),
    ("agent_subsystems", Refused(NO_OWN_CGROUP)),
    ("allowed_devices", Refused("cgroups/devices allows a fixed list of devices, and the GPUs of a task")),
    ("appc_simple_discovery_uri_prefix", Ignored(NO_APPC)),
    ("appc_store_dir", Ignored(NO_APPC)),
    ("authentication_backoff_factor", Ignored("--registration_backoff_factor counts for both")),
    ("authentication_timeout_max", Ignored(FIXED_ATTEMPT)),
    ("authentication_timeout_min", Ignored(FIXED_ATTEMPT)),
    ("cgroups_cpu_enable_pids_and_tids_count", Ignored("the statistics of cgroups/cpu are fixed")),
    ("cgroups_destroy_timeout", Ignored("the wait for the end of a container is fixed")),
    ("cgroups_hierarchy", Ignored("the agent finds the mounted cgroups itself")),
    ("cgroups_net_cls_primary_handle", Refused(NO_NET_CLS)),
    ("cgroups_net_cls_secondary_handles", Refused(NO_NET_CLS)),
    ("container_logger", Refused(NO_MODULES)),
    (
        "container_ports_isolated_range",
        Refused("network/ports checks all ports, or the agent's with --check_agent_port_range_only"),
    ),
    ("csi_plugin_config_dir", Refused(NO_PROVIDERS)),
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
    ("ephemeral_ports_per_container", Refused(NO_PORT_MAPPING)),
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
    ("network_cni_root_dir_persist", Ignored("the state of networks is always in --work_dir")),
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
    ("resource_provider_config_dir", Refused(NO_PROVIDERS)),
    ("runtime_dir", Ignored("the state of containers is in --work_dir")),
    ("secret_resolver", Refused(NO_MODULES)),
    ("slave_subsystems", Refused(NO_OWN_CGROUP)),
    ("systemd_enable_support", Ignored(NO_SLICE)),
    ("systemd_runtime_directory", Ignored(NO_SLICE)),
    ("zk_session_timeout", Ignored("the timeout of an agent's session is fixed")),
];

/// The flags in `--ignored_flags`, each with the reason why it has no effect.
pub(crate) fn with_reasons(names: &str) -> String {
    let explained = names.split(',').filter_map(|name| {
        let (_, Ignored(why) | Refused(why)) =
            OF_BOTH.iter().chain(OF_MASTER).chain(OF_AGENT).find(|it| it.0 == name)?;
        Some(format!("--{name} ({why})"))
    });
    explained.collect::<Vec<_>>().join(", ")
}

/// The flags of a command line and its environment that only Apache's daemon has.
pub(super) struct ApacheFlags {
    known: Vec<(&'static str, Use)>,
    ignored: Vec<&'static str>,
}

impl ApacheFlags {
    /// For one of the commands of `mesos`. Only `master` and `agent` have such flags.
    pub(super) fn of(command: &str) -> ApacheFlags {
        let own = match command {
            "master" => OF_MASTER,
            "agent" => OF_AGENT,
            _ => return ApacheFlags { known: Vec::new(), ignored: Vec::new() },
        };
        ApacheFlags { known: OF_BOTH.iter().chain(own).copied().collect(), ignored: Vec::new() }
    }

    /// Notes a flag that was given. Returns false if it is unknown to Apache's daemon, too. A flag that is empty or
    /// switched off asks for nothing, and is never refused.
    pub(super) fn take(&mut self, name: &str, value: Option<&str>) -> Result<bool, FlagError> {
        let is_off = name.starts_with("no_") || matches!(value, Some("" | "false"));
        let known = |name: &str| self.known.iter().find(|(known, _)| *known == name).copied();
        let Some((name, how)) = known(name).or_else(|| known(name.strip_prefix("no_")?)) else {
            return Ok(false);
        };
        match how {
            Refused(why) if !is_off => Err(FlagError::Refused { flag: name.to_owned(), why }),
            _ => {
                if !self.ignored.contains(&name) {
                    self.ignored.push(name);
                }
                Ok(true)
            }
        }
    }

    /// The argument with which the daemon learns what it has to warn of.
    pub(super) fn into_argument(self) -> Option<String> {
        (!self.ignored.is_empty()).then(|| format!("--ignored_flags={}", self.ignored.join(",")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{flags, normalize};

    fn given(daemon: &str, argument: &str) -> Result<Vec<String>, FlagError> {
        normalize(&clap::Command::new(daemon.to_owned()), &[argument.to_owned()], std::iter::empty())
    }

    #[test]
    fn every_flag_of_apache_mesos_works_or_has_a_reason() {
        let mesos = crate::cli::command();
        for line in include_str!("apache_flags.txt").lines().filter(|line| !line.starts_with('#')) {
            let (daemon, names) = line.split_once(": ").unwrap();
            let real = flags(mesos.find_subcommand(daemon).unwrap());
            for name in names.split(' ').filter(|name| !real.contains_key(*name)) {
                match given(daemon, &format!("--{name}=1")) {
                    Ok(arguments) => assert_eq!(arguments, [format!("--ignored_flags={name}")]),
                    Err(error) => assert!(matches!(error, FlagError::Refused { flag, .. } if flag == name)),
                }
                assert!(with_reasons(name).starts_with(&format!("--{name} (")));
            }
        }
    }

    #[test]
    fn a_flag_that_is_switched_off_is_not_refused() {
        assert!(given("agent", "--docker_ignore_runtime").is_err());
        assert!(given("agent", "--docker_ignore_runtime=false").is_ok());
        assert!(given("agent", "--no-docker_ignore_runtime").is_ok());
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
