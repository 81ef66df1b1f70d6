//! The flags as `/flags`, `/state` and `GET_FLAGS` list them.

use std::collections::BTreeMap;

use mesos_api::{duration, flag};

use super::{Flags, MIN_RECOVERY_TIMEOUT};

/// Flags that an Apache Mesos master always lists, each with the value that applies here unless the flag is set.
const APACHE_FLAGS: [(&str, &str); 11] = [
    ("authentication_v0_timeout", "15secs"),
    ("help", "false"),
    ("hostname_lookup", "false"),
    ("http_authenticators", "basic"),
    ("initialize_driver_logging", "true"),
    ("log_auto_initialize", "true"),
    ("logbufsecs", "0"),
    ("memory_profiling", "false"),
    ("registry_strict", "false"),
    ("version", "false"),
    ("webui_dir", ""),
];

impl Flags {
    /// Returns the flags that have a value, and every other flag that Apache Mesos lists.
    pub(crate) fn shown(&self) -> BTreeMap<String, String> {
        let timeout = duration::format(self.reregister_timeout(MIN_RECOVERY_TIMEOUT));
        let derived = [("agent_reregister_timeout", &*timeout), ("allocator_recovery_timeout", &*timeout)];
        let unset = APACHE_FLAGS.into_iter().chain(derived);
        unset.map(|(name, value)| (name.to_owned(), value.to_owned())).chain(flag::shown(self)).collect()
    }
}
