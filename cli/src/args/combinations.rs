//! The flags of the daemons and the examples that have no effect in some combinations.

use mesos_cli::args::combinations::Requirement::{self, Custom, List, With, Without};
use mesos_cli::args::combinations::{Invocation, Rule, Rules};

pub(crate) const RULES: Rules = Rules { refused: REFUSED, warned: WARNED };
const AGENT: &[&str] = &["agent"];

/// Violations are errors, because the command would not do what the flag requests.
#[rustfmt::skip]
const REFUSED: &[Rule] = &[
    (&["admin masters"], &["sort", "watch", "until"], List),
    (&["execute"], &["secret_env", "secret_mount", "cpus", "mem", "disk", "gpus"], Without(&["task", "task_group"])),
    (&["execute"], &["argv", "env", "uris", "resources", "image", "containerizer", "volumes", "shell"], Without(&["task", "task_group"])),
    (&["execute"], &["instances", "tty"], Without(&["task_group"])),
    (&["pi", "particles"], &["keys", "credential"], With(&["master", "context"])),
    (&["particles"], &["count", "seed"], Without(&["input"])),
    (&["simulate"], &["compare", "sweep", "summary", "plot"], With(&["scenario"])),
    (&["join"], &["port", "services_port", "master_flag"], With(&["master"])),
    (&["local"], &["services_port", "services_user", "dns_port"], With(&["services"])),
    (&["local"], &["services", "services_port", "services_user", "dns_port"], Without(&["chaos"])),
    (&["master"], &["services_port", "services_role", "services_subnet", "dns_port"], With(&["services"])),
    (AGENT, &["cgroups_enable_cfs"], isolator(&["cgroups/cpu", "cgroups/all", "cgroups", "docker"])),
    (AGENT, &["cgroups_limit_swap"], isolator(&["cgroups/mem", "cgroups/all", "cgroups"])),
    (AGENT, &["cgroups_pids_max"], isolator(&["cgroups/pids", "cgroups/all"])),
    (AGENT, &["enforce_container_disk_quota"], isolator(&["disk/du", "disk/xfs", "posix/disk"])),
    (AGENT, &["xfs_kill_containers"], isolator(&["disk/xfs"])),
    (AGENT, &["xfs_kill_containers"], With(&["enforce_container_disk_quota"])),
    (AGENT, &["enforce_container_ports"], isolator(&["network/ports"])),
    (AGENT, &["effective_capabilities", "bounding_capabilities"], isolator(&["linux/capabilities"])),
    (AGENT, &["seccomp_profile_name"], isolator(&["linux/seccomp"])),
    (AGENT, &["disallow_sharing_agent_pid_namespace"], isolator(&["namespaces/pid"])),
    (AGENT, &["disallow_sharing_agent_ipc_namespace"], isolator(&["namespaces/ipc"])),
    (AGENT, &["nvidia_gpu_devices"], isolator(&["gpu/nvidia"])),
];

/// Violations are warnings. These flags only tune a disabled feature, and start scripts for Apache Mesos tend
/// to set them on every host.
#[rustfmt::skip]
const WARNED: &[Rule] = &[
    (&["master"], &["preemption_grace"], With(&["preemption"])),
    (&["master"], &["zk_session_timeout"], With(&["zk"])),
    (&["master"], &["http_framework_authenticators"], With(&["authenticate_http_frameworks", "keys"])),
    (AGENT, &["docker_socket", "docker_stop_timeout", "docker_remove_delay", "docker_kill_orphans"], isolator(&["docker"])),
    (AGENT, &["docker_registry", "docker_registry_mirrors", "docker_store_dir", "image_gc_config", "image_pull_timeout", "image_providers", "image_provisioner_backend", "image_semantics"], isolator(&["docker/runtime"])),
    (AGENT, &["docker_config", "sandbox_directory"], isolator(&["docker/runtime", "docker"])),
    (AGENT, &["network_cni_plugins_dir", "network_cni_config_dir", "network_cni_metrics", "network_bridge_pool"], isolator(&["network/cni"])),
    (AGENT, &["default_container_dns"], isolator(&["network/cni", "docker"])),
    (AGENT, &["check_agent_port_range_only", "container_ports_watch_interval"], isolator(&["network/ports"])),
    (AGENT, &["container_disk_watch_interval"], isolator(&["disk/du", "disk/xfs", "posix/disk"])),
    (AGENT, &["xfs_project_range", "xfs_quota_headroom"], isolator(&["disk/xfs"])),
    (AGENT, &["seccomp_config_dir"], isolator(&["linux/seccomp"])),
    (AGENT, &["default_container_shm_size"], isolator(&["namespaces/ipc"])),
    (AGENT, &["host_path_volume_force_creation"], isolator(&["filesystem/linux"])),
];

/// Requires that `--isolation` or `--containerizers` contains one of these names.
const fn isolator(names: &'static [&'static str]) -> Requirement {
    Custom(missing_isolator, names)
}

fn missing_isolator(invocation: &Invocation<'_>, names: &[&str]) -> Option<String> {
    let lists = [invocation.value("isolation"), invocation.value("containerizers")];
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
    (!has).then(|| format!("without {}", Vec::from_iter(names.iter().filter_map(flag)).join(" or ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_names_arguments_that_exist() {
        assert_eq!(RULES.unknown_arguments(&crate::cli::command()), [""; 0]);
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
            ("local --no-services --dns-port=1", "--dns-port has no effect without --services"),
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
