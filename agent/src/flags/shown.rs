//! The flags as `/flags`, `/state` and `GET_FLAGS` list them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use mesos_api::flag;

use super::Flags;

/// Flags that an Apache Mesos agent always lists, each with the value that applies here unless the flag is set. A feature that
/// this agent lacks has an empty path, or else Apache's default.
const APACHE_FLAGS: [(&str, &str); 28] = [
    ("appc_simple_discovery_uri_prefix", "http://"),
    ("appc_store_dir", ""),
    ("authentication_timeout_max", "5secs"),
    ("authentication_timeout_min", "5secs"),
    ("cgroups_cpu_enable_pids_and_tids_count", "false"),
    ("cgroups_destroy_timeout", "1mins"),
    ("cgroups_hierarchy", "/sys/fs/cgroup"),
    ("docker", "docker"),
    ("docker_ignore_runtime", "false"),
    ("docker_volume_checkpoint_dir", ""),
    ("docker_volume_chown", "false"),
    ("frameworks_home", ""),
    ("help", "false"),
    ("http_command_executor", "false"),
    ("http_executor_domain_sockets", "false"),
    ("http_heartbeat_interval", "30secs"),
    ("initialize_driver_logging", "true"),
    ("launcher_dir", ""),
    ("logbufsecs", "0"),
    ("memory_profiling", "false"),
    ("network_cni_root_dir_persist", "true"),
    ("perf_duration", "10secs"),
    ("perf_interval", "1mins"),
    ("runtime_dir", ""),
    ("systemd_enable_support", "false"),
    ("systemd_runtime_directory", "/run/systemd/system"),
    ("version", "false"),
    ("zk_session_timeout", "10secs"),
];

impl Flags {
    /// Returns the flags that have a value, and every other flag that Apache Mesos lists.
    pub(crate) fn shown(&self) -> BTreeMap<String, String> {
        let text = |path: PathBuf| path.display().to_string();
        let derived = [
            ("authentication_backoff_factor", self.registration_backoff_factor.to_string()),
            ("docker_store_dir", text(self.images().store)),
            ("fetcher_cache_dir", text(self.work_dir.join("fetch"))),
        ];
        let unset = APACHE_FLAGS.into_iter().map(|(name, value)| (name, value.to_owned())).chain(derived);
        unset.map(|(name, value)| (name.to_owned(), value)).chain(flag::shown(self)).collect()
    }
}
