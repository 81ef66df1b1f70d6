//! The keys of the specification and of `x-mesos`. Any other key is an error.

use std::collections::BTreeSet;

use crate::diagnostic::{Diagnostic, Error, suggestion};
use crate::node::{Node, Value};

const UPDATE: &str = "delay failure_action max_failure_ratio monitor order parallelism";
const DEVICE: &str = "capabilities count device_ids driver options";
const GRANT: &str = "gid mode source target uid";

/// The keys of the mapping at each path. `*` stands for any name, and `[]` for the items of a list.
pub(crate) const KEYS: &[(&str, &str)] = &[
    ("", "configs include models name networks secrets services version volumes"),
    ("include[]", "env_file path project_directory"),
    ("configs.*", "content environment external file labels name template_driver"),
    (
        "networks.*",
        "attachable driver driver_opts enable_ipv4 enable_ipv6 external internal ipam labels name",
    ),
    ("secrets.*", "driver driver_opts environment external file labels name template_driver"),
    ("volumes.*", "driver driver_opts external labels name x-mesos"),
    ("volumes.*.x-mesos", "size"),
    (
        "services.*",
        "annotations attach blkio_config build cap_add cap_drop cgroup cgroup_parent command configs container_name \
         cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset credential_spec \
         depends_on deploy develop device_cgroup_rules devices dns dns_opt dns_search domainname entrypoint env_file \
         environment expose extends external_links extra_hosts gpus group_add healthcheck hostname image init ipc isolation \
         label_file labels links logging mac_address mem_limit mem_reservation mem_swappiness memswap_limit models \
         network_mode networks oom_kill_disable oom_score_adj pid pids_limit platform ports post_start pre_start pre_stop privileged \
         profiles provider pull_policy pull_refresh_after read_only restart runtime scale secrets security_opt shm_size \
         stdin_open stop_grace_period stop_signal storage_opt sysctls tmpfs tty ulimits use_api_socket user userns_mode uts \
         volumes volumes_from working_dir x-mesos",
    ),
    ("services.*.configs[]", GRANT),
    ("services.*.depends_on.*", "condition required restart"),
    (
        "services.*.deploy",
        "endpoint_mode labels mode placement replicas resources restart_policy rollback_config update_config",
    ),
    ("services.*.deploy.placement", "constraints max_replicas_per_node preferences"),
    ("services.*.deploy.placement.preferences[]", "spread"),
    ("services.*.deploy.resources", "limits reservations"),
    ("services.*.deploy.resources.limits", "cpus memory pids"),
    ("services.*.deploy.resources.reservations", "cpus devices generic_resources memory"),
    ("services.*.deploy.resources.reservations.devices[]", DEVICE),
    ("services.*.deploy.restart_policy", "condition delay max_attempts window"),
    ("services.*.deploy.rollback_config", UPDATE),
    ("services.*.deploy.update_config", UPDATE),
    ("services.*.env_file[]", "format path required"),
    ("services.*.extends", "file service"),
    ("services.*.gpus[]", DEVICE),
    ("services.*.healthcheck", "disable interval retries start_interval start_period test timeout"),
    (
        "services.*.networks.*",
        "aliases driver_opts gw_priority interface_name ipv4_address ipv6_address link_local_ips mac_address priority",
    ),
    ("services.*.ports[]", "app_protocol host_ip mode name protocol published target"),
    ("services.*.secrets[]", GRANT),
    ("services.*.ulimits.*", "hard soft"),
    ("services.*.volumes[]", "bind consistency image read_only source target tmpfs type volume"),
    ("services.*.volumes[].bind", "create_host_path propagation recursive selinux"),
    ("services.*.volumes[].tmpfs", "mode size"),
    ("services.*.volumes[].volume", "labels nocopy subpath"),
    (
        "services.*.x-mesos",
        "ingress at_most_once auto_promote canaries deadline gpus pull_secret schedule secret_env shutdown_delay time_zone",
    ),
];

/// Reports all unknown keys of a document, and all values that should be mappings or lists of mappings.
pub(super) fn check(root: &Node) -> Result<(), Error> {
    if let (Value::Map(map), None) = (&root.value, root.peek("services"))
        && map
            .iter()
            .any(|(name, it)| !name.starts_with("x-") && it.peek("image").or(it.peek("build")).is_some())
    {
        return Err(root
            .diagnostic("this is the obsolete format 1; indent the services under `services:`")
            .into());
    }
    let mut errors = BTreeSet::new();
    visit(root, "", &mut errors);
    if errors.is_empty() { Ok(()) } else { Err(Error(errors)) }
}

fn keys_at(path: &str) -> Option<Vec<&'static str>> {
    KEYS.iter().find(|(it, _)| *it == path).map(|(_, keys)| keys.split(' ').collect())
}

fn visit(node: &Node, path: &str, errors: &mut BTreeSet<Diagnostic>) {
    let of_items = format!("{path}[]");
    match (&node.value, keys_at(path)) {
        (Value::Null, _) | (Value::Text(_), None) => {}
        // These have a short syntax.
        (Value::Text(_), Some(_)) if path.ends_with("[]") || path == "services.*.ulimits.*" => {}
        (Value::Text(_) | Value::List(_), Some(_)) => _ = errors.insert(node.expected("a mapping")),
        (Value::List(items), None) => items.iter().for_each(|item| visit(item, &of_items, errors)),
        (Value::Map(_), None) if keys_at(&of_items).is_some() => _ = errors.insert(node.expected("a list")),
        (Value::Map(map), None) => map.values().for_each(|child| visit(child, &format!("{path}.*"), errors)),
        (Value::Map(map), Some(keys)) => {
            for (name, child) in map {
                if keys.contains(&name.as_str()) {
                    visit(child, format!("{path}.{name}").trim_start_matches('.'), errors);
                } else if let Some(message) = unknown_key(name, path, &keys) {
                    errors.insert(child.diagnostic(message));
                }
            }
        }
    }
}

/// Returns the error for a key that is not in `keys`, or `None` for the extension of another tool.
fn unknown_key(name: &str, path: &str, keys: &[&str]) -> Option<String> {
    if name == "x-mesos" {
        return Some("belongs directly in a service or a top-level volume".to_owned());
    }
    if name.starts_with("x-") {
        // With a misspelled `x-mesos`, a scheduled job would run at once as a service.
        let hint = suggestion(
            name,
            keys.iter().copied().filter(|it| *it == "x-mesos" && name.len().abs_diff(it.len()) < 2),
        );
        return (!hint.is_empty()).then(|| format!("unknown key{hint}"));
    }
    let holds_it = |key: &&&str| keys_at(&format!("{path}.{key}")).is_some_and(|it| it.contains(&name));
    let hint = match (keys.iter().find(holds_it), suggestion(name, keys.iter().copied())) {
        (Some(parent), _) => format!("; did you mean `{parent}.{name}`?"),
        (None, hint) if !hint.is_empty() => hint,
        _ if path == "services.*" => "; see docs/compose-reference.md".to_owned(),
        _ => format!("; expected one of {}", keys.join(", ")),
    };
    Some(format!("unknown key{hint}"))
}
