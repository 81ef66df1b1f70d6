//! What becomes of a key that the translation has not read.
//!
//! A key that changes what a program does is refused, because the program would do something else than under Docker. A key that
//! cannot change that is ignored. The others tune resources or rollouts, and get a warning.

use super::Service;
use crate::diagnostic::Result;
use crate::node::Node;

enum Treatment {
    Ignore,
    /// With the reason.
    Warn(&'static str),
    /// With what to do instead.
    Refuse(&'static str),
}

/// `value` is empty unless it is a scalar.
fn treatment(key: &str, value: &str) -> Treatment {
    use Treatment::{Ignore, Refuse, Warn};
    match (key, value) {
        (
            "annotations" | "app_protocol" | "attach" | "consistency" | "develop" | "isolation" | "labels"
            | "logging" | "selinux" | "start_interval",
            _,
        ) => Ignore,
        // These say what happens anyway.
        ("cgroup" | "ipc", "private" | "shareable")
        | ("dns_search", ".")
        | ("driver", "local")
        | ("enable_ipv4", "true")
        | ("oom_kill_disable" | "use_api_socket", "false")
        | ("runtime", "runc") => Ignore,

        ("cgroup" | "pid" | "uts", _) => Refuse("a container has namespaces of its own"),
        ("ipc", _) => Refuse("for more shared memory, set `shm_size`"),
        ("devices" | "device_cgroup_rules" | "runtime", _) => Refuse("for a GPU, use `gpus`"),
        ("dns", _) => Refuse("it needs the stack's network"),
        ("dns_opt" | "dns_search" | "domainname", _) => Refuse("use full host names"),
        ("driver" | "template_driver", _) => Refuse("there are no plugins"),
        ("endpoint_mode", _) => Refuse("the name `tasks.SERVICE` has the address of each replica"),
        ("external_links", _) => Refuse("join a network of the other stack"),
        ("ipv4_address" | "ipv6_address" | "link_local_ips" | "mac_address", _) => {
            Refuse("the cluster assigns addresses, so use the names of services")
        }
        ("post_start" | "pre_start" | "pre_stop", _) => {
            Refuse("run it from the entrypoint, or as a one-off service")
        }
        ("stdin_open", _) => Refuse("stdin stays open only with `tty: true`"),
        ("credential_spec" | "models" | "provider" | "use_api_socket", _) => Refuse("it needs Docker"),

        ("build", _) => Warn("agents pull `image`; pass --build to build it"),
        ("ipam", _) => Warn("the cluster assigns addresses; use the names of services"),
        ("platform", _) => Warn("each agent pulls the image for its own architecture"),
        ("rollback_config", _) => Warn("a rollback uses `update_config`"),
        _ => Warn("not supported"),
    }
}

impl Service<'_> {
    /// Handles the keys below `node` that were not read.
    pub(super) fn check_unread(&self, node: &Node) -> Result<()> {
        for (key, node) in node.unread().into_iter().filter(|(_, node)| !node.is_empty()) {
            match treatment(key, node.text().unwrap_or_default()) {
                Treatment::Ignore => {}
                Treatment::Warn(reason) => self.warn(node, format!("ignored: {reason}")),
                Treatment::Refuse(advice) => {
                    return Err(node.diagnostic(format!(
                        "is not supported; {advice}. Remove the key to deploy without it"
                    )));
                }
            }
        }
        Ok(())
    }
}
