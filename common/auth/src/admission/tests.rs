use std::sync::Arc;

use mesos_api::v1::TaskInfo;
use serde_json::{Value, json};

use super::*;
use crate::Acls;
use crate::directory::SharedDirectory;

fn needs(mut task: Value) -> Needs {
    (task["name"], task["task_id"], task["agent_id"]) =
        (json!("t"), json!({"value": "t"}), json!({"value": "a"}));
    let task: TaskInfo = mesos_api::json::from_slice(task.to_string().as_bytes()).unwrap();
    Needs::of_task(&task, None)
}

/// Asserts that a task needs exactly the space-separated `privileges`, and that granting them admits it.
#[track_caller]
fn assert_needs(task: Value, privileges: &str) {
    let needs = needs(task.clone());
    let team =
        Team { privileges: needs.privileges.iter().map(Privilege::to_string).collect(), ..Team::default() };
    assert_eq!(team.privileges.join(" "), privileges, "{task}");
    assert_eq!(admit_to_team("eng", &team, &needs), Ok(()));
    assert_eq!(admit_to_team("eng", &Team::default(), &needs).is_ok(), privileges.is_empty());
}

fn directory() -> Directory {
    let mut directory = Directory::default();
    directory.accounts.entry("admin".to_owned()).or_default().admin = true;
    let team = directory.teams.entry("eng".to_owned()).or_default();
    (team.users, team.privileges) = (vec!["web".into(), "db".into()], vec!["file-uri=/data".into()]);
    directory
}

#[test]
fn uris_count_in_every_command() {
    for (uri, privileges) in [
        ("https://host/a", ""),
        ("/etc//./shadow", "file-uri=/etc/shadow"),
        ("file://localhost/etc/shadow", "file-uri=/etc/shadow"),
        ("file:///data/../etc/shadow", "file-uri=/"),
        ("/etc/shadow#sha256=http://host/", "file-uri=/etc/shadow"),
        ("relative", "file-uri=/"),
        ("FILE:///etc/shadow", "uri-scheme=FILE"),
        ("hdfs://store/a", "uri-scheme=hdfs"),
    ] {
        let command = json!({"uris": [{"value": uri}]});
        assert_needs(json!({"command": command}), privileges);
        assert_needs(json!({"health_check": {"command": command}}), privileges);
        assert_needs(json!({"check": {"command": {"command": command}}}), privileges);
        assert_needs(json!({"executor": {"executor_id": {"value": "e"}, "command": command}}), privileges);
    }
}

#[test]
fn a_long_grace_period_counts_in_a_task_and_in_its_executor() {
    for (secs, privileges) in [(120_u64, ""), (600, "grace-period=10mins")] {
        let period = json!({"nanoseconds": secs * 1_000_000_000});
        assert_needs(json!({"kill_policy": {"grace_period": period}}), privileges);
        assert_needs(
            json!({"executor": {"executor_id": {"value": "e"}, "shutdown_grace_period": period}}),
            privileges,
        );
    }
    let period = |text: &str| format!("grace-period={text}").parse::<Privilege>().unwrap();
    assert_eq!(["5mins", "1hrs"].map(|it| period("10mins").covers(&period(it))), [true, false]);
}

#[test]
fn host_paths_count_in_both_forms() {
    for (kind, path, privileges) in [
        ("MESOS", "scratch", ""),
        ("MESOS", "../other", "host-path=/"),
        ("MESOS", "/data/", "host-path=/data"),
        ("MESOS", "//dev/sda", "device=/dev/sda"),
        ("DOCKER", "scratch", "host-path=/ docker"),
    ] {
        for mut volume in [json!({"host_path": path}), json!({"source": {"host_path": {"path": path}}})] {
            (volume["mode"], volume["container_path"]) = (json!("RO"), json!("v"));
            assert_needs(json!({"container": {"type": kind, "volumes": [volume]}}), privileges);
        }
    }
    let volume =
        json!({"mode": "RO", "container_path": "v", "source": {"sandbox_path": {"path": "scratch"}}});
    for (kind, privileges) in [("MESOS", ""), ("DOCKER", "host-path=/ docker")] {
        assert_needs(json!({"container": {"type": kind, "volumes": [volume]}}), privileges);
    }
}

#[test]
fn only_a_top_level_container_shares_the_namespaces_of_the_host() {
    let set = |name: &str| json!({"capabilities": [name]});
    let linux = json!({"share_pid_namespace": true, "ipc_mode": "SHARE_PARENT", "capability_info": set("CHOWN"),
        "bounding_capabilities": set("KILL"), "effective_capabilities": set("BPF"), "seccomp": {"unconfined": true}});
    let limits = json!({"rlimits": [{"type": "RLMT_NOFILE"}, {"type": "RLMT_RTPRIO"}]});
    let container = json!({"type": "MESOS", "linux_info": linux, "rlimit_info": limits});
    let all = |host: &str| {
        format!("capability=CHOWN capability=KILL capability=BPF {host}seccomp=unconfined rlimit=rtprio")
    };
    assert_needs(json!({"container": container}), &all("host-namespace=pid host-namespace=ipc "));
    assert_needs(json!({"container": container, "executor": {"executor_id": {"value": "e"}}}), &all(""));
}

#[test]
fn docker_options_are_privileges_unless_known_to_be_plain() {
    for (key, value, privileges) in [
        ("env", "A=b", "docker"),
        ("--privileged", "", "docker docker-option=privileged"),
        ("cap-add", "cap_net_raw", "capability=NET_RAW docker"),
        ("cap-add", "ALL", "docker docker-option=cap-add"),
        ("device", "/dev/fuse:/dev/fuse", "device=/dev/fuse docker"),
        ("pid", "host", "host-namespace=pid docker"),
        ("pid", "container:other", "docker docker-option=pid"),
        ("e", "A=b", "docker"),
        ("v", "/:/host", "docker docker-option=v"),
        ("mount", "type=bind,src=/,dst=/host", "docker docker-option=mount"),
        ("gpus", "all", "docker docker-option=gpus"),
        ("device", "nvidia.com/gpu=all", "docker docker-option=device"),
        ("volumes-from", "other", "docker docker-option=volumes-from"),
        ("env-file", "/etc/shadow", "docker docker-option=env-file"),
        ("label-file", "/etc/shadow", "docker docker-option=label-file"),
        ("cidfile", "id", "docker docker-option=cidfile"),
        ("net-alias", "db", "docker docker-option=net-alias"),
        ("future", "", "docker docker-option=future"),
    ] {
        let docker = json!({"image": "i", "parameters": [{"key": key, "value": value}]});
        assert_needs(json!({"container": {"type": "DOCKER", "docker": docker}}), privileges);
    }
}

#[test]
fn malformed_privileges_are_rejected() {
    for text in
        ["", "root", "host-path", "host-path=data", "host-path=/a/..", "device=/a", "capability=UNKNOWN"]
    {
        assert!(text.parse::<Privilege>().is_err(), "{text}");
    }
}

#[test]
fn a_team_binds_every_principal_but_a_cluster_admin() {
    let shared = SharedDirectory::default();
    shared.set(Arc::new(directory()));
    let acls = Arc::new("{}".parse::<Acls>().unwrap().with_teams(shared));
    for (principal, role, user, uri, is_admitted) in [
        ("alice", "eng/ml", "db", "/data/a", true),
        ("alice", "eng", "db", "/database", false),
        ("alice", "eng", "", "/data/a", false),
        ("alice", "*", "db", "/data/a", false),
        ("services", "eng", "root", "/data/a", false),
        ("services", "*", "root", "/etc/a", true),
        ("admin", "eng", "root", "/etc/a", true),
    ] {
        let needs = needs(json!({"command": {"user": user, "uris": [{"value": uri}]}}));
        let permissions = Permissions::named(Some(acls.clone()), Some(principal));
        assert_eq!(admit(&permissions, role, &needs).is_ok(), is_admitted, "{principal} {role} {user} {uri}");
        assert_eq!(admit(&Permissions::default(), role, &needs), Ok(()));
    }
}

#[test]
fn the_default_user_is_neither_root_nor_the_user_of_the_master() {
    for (principal, user, role, expected) in [
        ("alice", "laptop", "eng", "web"),
        ("alice", "db", "eng/ml", "db"),
        ("admin", "root", "*", "nobody"),
        ("admin", "spark", "*", "spark"),
        ("services", "mesos", "*", "nobody"),
    ] {
        let framework =
            FrameworkInfo { user: user.into(), principal: Some(principal.into()), ..Default::default() };
        assert_eq!(default_user(&directory(), role, &framework), expected);
    }
}
