//! Flags of Apache's daemons that this program does not have. Existing start scripts set them.

use super::FlagError;

/// What happens when such a flag is given.
#[derive(Clone, Copy)]
enum Use {
    /// The daemon starts without it, and warns.
    Ignored,
    /// The daemon does not start: without the flag it would do something else than the operator expects.
    Refused(&'static str),
}

use Use::{Ignored, Refused};

const NO_MODULES: &str = "modules of Apache Mesos cannot be loaded here";

const NO_PROVIDERS: &str = "this agent has no resource providers";

const OF_BOTH: &[(&str, Use)] = &[
    ("hooks", Refused(NO_MODULES)),
    ("initialize_driver_logging", Ignored),
    ("ip_discovery_command", Ignored),
    ("log_dir", Ignored),
    ("logbufsecs", Ignored),
    ("master_detector", Refused(NO_MODULES)),
    ("memory_profiling", Ignored),
    ("modules", Refused(NO_MODULES)),
    ("modules_dir", Refused(NO_MODULES)),
];

const OF_MASTER: &[(&str, Use)] = &[
    ("authentication_v0_timeout", Ignored),
    ("hostname_lookup", Ignored),
    ("log_auto_initialize", Ignored),
    ("master_contender", Refused(NO_MODULES)),
    ("max_executors_per_agent", Ignored),
    ("max_executors_per_slave", Ignored),
    ("publish_per_framework_metrics", Ignored),
    ("registry_strict", Ignored),
];

const OF_AGENT: &[(&str, Use)] = &[
    ("appc_simple_discovery_uri_prefix", Ignored),
    ("appc_store_dir", Ignored),
    ("cgroups_hierarchy", Ignored),
    ("container_logger", Refused(NO_MODULES)),
    ("csi_plugin_config_dir", Refused(NO_PROVIDERS)),
    ("disk_profile_adaptor", Refused(NO_MODULES)),
    ("http_command_executor", Ignored),
    ("launcher_dir", Ignored),
    ("resource_provider_config_dir", Refused(NO_PROVIDERS)),
    ("runtime_dir", Ignored),
    ("secret_resolver", Refused(NO_MODULES)),
    ("systemd_enable_support", Ignored),
    ("systemd_runtime_directory", Ignored),
    ("zk_session_timeout", Ignored),
];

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

    /// Notes a flag that was given. Returns false if it is unknown to Apache's daemon, too. An empty value is none.
    pub(super) fn take(&mut self, name: &str, value: Option<&str>) -> Result<bool, FlagError> {
        let known = |name: &str| self.known.iter().find(|(known, _)| *known == name).copied();
        let Some((name, how)) = known(name).or_else(|| known(name.strip_prefix("no_")?)) else {
            return Ok(false);
        };
        match how {
            Refused(why) if value != Some("") => Err(FlagError::Refused { flag: name.to_owned(), why }),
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
