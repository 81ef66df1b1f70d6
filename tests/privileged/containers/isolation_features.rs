//! Isolation features and secrets that individual tasks request.

use std::fs;
use std::path::Path;

use mesos_api::v1::environment::variable;
use mesos_api::v1::value::{Range, Ranges, Scalar, Type};
use mesos_api::v1::volume::source;
use mesos_api::v1::{
    ContainerInfo, Environment, LinuxInfo, Resource, SeccompInfo, Secret, TaskInfo, Volume, container_info,
    environment, secret, volume,
};
use mesos_testkit::framework::task;
use mesos_testkit::{SOON, eventually, eventually_is, get, get_json, mesos, post};
use serde_json::json;

use super::{Framework, cluster, until_end};

fn with_linux(linux: LinuxInfo) -> Option<ContainerInfo> {
    let r#type = container_info::Type::Mesos as i32;
    Some(ContainerInfo { r#type, linux_info: Some(linux), ..Default::default() })
}

fn by_value(text: &str) -> Secret {
    let value = Some(secret::Value { data: text.as_bytes().to_vec() });
    Secret { r#type: Some(secret::Type::Value as i32), value, ..Default::default() }
}

fn by_reference(name: &str, key: Option<&str>) -> Secret {
    let reference = Some(secret::Reference { name: name.into(), key: key.map(str::to_owned) });
    Secret { r#type: Some(secret::Type::Reference as i32), reference, ..Default::default() }
}

fn set_variable(task: &mut TaskInfo, name: &str, secret: Secret) {
    let variable = environment::Variable {
        name: name.into(),
        r#type: Some(variable::Type::Secret as i32),
        secret: Some(secret),
        ..Default::default()
    };
    let command = task.command.as_mut().expect("a command");
    command.environment.get_or_insert_with(Environment::default).variables.push(variable);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn only_the_task_itself_sees_its_secrets() {
    let test = "only_the_task_itself_sees_its_secrets";
    let secrets = tempfile::tempdir().expect("a directory");
    fs::create_dir(secrets.path().join("db")).expect("made");
    fs::write(secrets.path().join("db/password"), "hidden1").expect("written");
    let directory = format!("--secret_dir={}", secrets.path().display());
    let isolation = "--isolation=filesystem/linux,volume/secret";
    let (cluster, port) = cluster(test, &[isolation, &directory]);
    let framework = Framework::start(cluster.port);
    let script = "test \"$PASSWORD$TOKEN$(cat key deep/key)\" = hidden1hidden2hidden3hidden1 && echo complete
        (echo > key) 2>&1 | grep -o 'Read-only file system'; stat -f -c %T key; echo end; sleep 1000";
    let volume = |path: &str, secret| Volume {
        mode: volume::Mode::Ro as i32,
        container_path: path.into(),
        source: Some(volume::Source {
            r#type: Some(source::Type::Secret as i32),
            secret: Some(secret),
            ..Default::default()
        }),
        ..Default::default()
    };
    framework.launch_with("has", script, |task| {
        set_variable(task, "PASSWORD", by_reference("db", Some("password")));
        set_variable(task, "TOKEN", by_value("hidden2"));
        let files =
            [volume("key", by_value("hidden3")), volume("deep/key", by_reference("db", Some("password")))];
        task.container = with_linux(LinuxInfo::default());
        task.container.as_mut().expect("set").volumes = files.into();
    });
    assert_eq!(until_end(&cluster, "has"), "complete\nRead-only file system\nramfs\nend\n");
    // The secrets are not visible to other containers, through the API, or on disk.
    let files =
        mesos().args(["files", "has:key"]).env("MESOS_MASTER", cluster.address()).output().expect("it runs");
    assert_eq!(String::from_utf8_lossy(&files.stdout), "");
    let calls = ["GET_STATE", "GET_TASKS", "GET_EXECUTORS"].map(|call| json!({ "type": call }).to_string());
    let json = [("Content-Type", "application/json"), ("Accept", "application/json")];
    for at in [port, cluster.port] {
        let mut seen = vec![get(at, "/state").expect("an answer").1];
        seen.extend(
            calls.iter().map(|call| post(at, "/api/v1", &json, call.as_bytes()).expect("an answer").1),
        );
        for text in seen {
            // Check the base64 encoding too.
            assert!(!text.contains("hidden"), "{text}");
            assert!(!text.contains("aGlkZGVu"), "{text}");
        }
    }
    for (name, wrong) in [("missing", "db2"), ("outside", "../db"), ("link", "link")] {
        std::os::unix::fs::symlink("/etc/passwd", secrets.path().join(name)).expect("made");
        framework.launch_with(name, "true", |task| set_variable(task, "A", by_reference(wrong, None)));
        let failed = framework.until(name, "TASK_FAILED");
        assert!(failed.message().contains("could not set the variable `A`"), "{}", failed.message());
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_profile_limits_system_calls() {
    let test = "a_profile_limits_system_calls";
    let profiles = tempfile::tempdir().expect("a directory");
    let profile = |name: &str, errno: u32| {
        let rule = json!({ "names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": errno });
        let profile = json!({ "defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule] });
        fs::write(profiles.path().join(name), profile.to_string()).expect("written");
    };
    // EXDEV and EMLINK, which `mkdir` would not otherwise return here.
    profile("default.json", 18);
    profile("other.json", 31);
    let directory = format!("--seccomp_config_dir={}", profiles.path().display());
    let flags = ["--isolation=linux/seccomp", &directory, "--seccomp_profile_name=default.json"];
    let (cluster, _) = cluster(test, &flags);
    let framework = Framework::start(cluster.port);
    let launch = |id: &str, seccomp: Option<SeccompInfo>| {
        let container = with_linux(LinuxInfo { seccomp, ..Default::default() });
        framework.launch_in(container, id, "LC_ALL=C mkdir new 2>&1; echo end; sleep 1000");
    };
    let other = |name: &str| Some(SeccompInfo { profile_name: Some(name.into()), unconfined: None });
    launch("default", None);
    launch("other", other("other.json"));
    launch("free", Some(SeccompInfo { unconfined: Some(true), profile_name: None }));
    launch("wrong", other("../default.json"));
    let text = until_end(&cluster, "default");
    assert!(text.contains("Invalid cross-device link"), "{text:?}");
    let text = until_end(&cluster, "other");
    assert!(text.contains("Too many links"), "{text:?}");
    assert_eq!(until_end(&cluster, "free"), "end\n");
    assert!(framework.until("wrong", "TASK_FAILED").message().contains("is not the name of a file"));
    // A `mesos exec` command inherits the container's profile.
    let exec = ["exec", "-i=false", "other", "--", "sh", "-c", "LC_ALL=C mkdir new 2>&1"];
    let done = mesos().args(exec).env("MESOS_MASTER", cluster.address()).output().expect("it runs");
    assert!(String::from_utf8_lossy(&done.stdout).contains("Too many links"), "{done:?}");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_of_a_group_has_limits_of_its_own() {
    let test = "a_task_of_a_group_has_limits_of_its_own";
    let (cluster, port) = cluster(test, &["--isolation=cgroups/cpu,cgroups/mem"]);
    let framework = Framework::start(cluster.port);
    let member = |id: &str, command: &str, limit: f64| {
        let mut task = task(id, command);
        task.container = with_linux(LinuxInfo { share_cgroups: Some(false), ..Default::default() });
        task.limits = [("mem".to_owned(), Scalar { value: limit })].into();
        task
    };
    let eats = "until [ -e ../go ]; do sleep 0.05; done; head -c 300m /dev/zero | tail; sleep 1000";
    framework.launch_group(vec![member("eats", eats, 48.0), member("well", "sleep 1000", 512.0)]);
    framework.until("eats", "TASK_RUNNING");
    framework.until("well", "TASK_RUNNING");
    // A task is reported as running just before it has joined its cgroup.
    eventually_is(SOON, "both use memory, and one has its limit", (2, 2, 1), || {
        let all = get_json(port, "/containers?show_nested=true");
        let is_inner = |it: &&serde_json::Value| it["status"]["container_id"]["parent"].is_object();
        let inner: Vec<_> = all.as_array().into_iter().flatten().filter(is_inner).collect();
        let each = |name: &'static str| inner.iter().filter_map(move |it| it["statistics"][name].as_u64());
        // The kernel batches its page accounting, so a small cgroup may still report zero.
        let n_using = each("mem_total_bytes").filter(|used| *used > 0).count();
        (inner.len(), n_using, each("mem_limit_bytes").filter(|limit| *limit == 48 << 20).count())
    });
    let mut sandboxes = Vec::new();
    let executors = cluster.dir.path().join("agent/slaves");
    find(&executors, "containers", &mut sandboxes);
    fs::write(sandboxes.first().expect("a sandbox").join("go"), "").expect("written");
    let failed = framework.until("eats", "TASK_FAILED");
    assert_eq!(failed.reason().as_str_name(), "REASON_CONTAINER_LIMITATION_MEMORY", "{failed:?}");
    assert!(failed.message().starts_with("Memory limit exceeded: Requested: 48MB"), "{}", failed.message());
    assert_eq!(failed.limitation.expect("a limitation").resources[0].name, "mem");
    framework.until("well", "TASK_KILLED");
    drop(framework);
    eventually(SOON, "no cgroup is left", || super::groups(test).is_empty());
    super::remove_roots(test);
}

/// Collects the directories with this name.
pub(super) fn find(below: &Path, name: &str, found: &mut Vec<std::path::PathBuf>) {
    for entry in fs::read_dir(below).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            if entry.file_name() == name {
                found.push(entry.path());
            }
            find(&entry.path(), name, found);
        }
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_listens_only_on_its_ports() {
    let test = "a_task_listens_only_on_its_ports";
    let flags = [
        "--isolation=network/ports",
        "--enforce_container_ports=true",
        "--container_ports_watch_interval=50ms",
    ];
    let (cluster, _) = cluster(test, &flags);
    let framework = Framework::start(cluster.port);
    let listen = |port: u16| format!("exec python3 -m http.server --bind 127.0.0.1 {port}");
    framework.launch_with("has", &listen(31_077), |task| {
        let ranges = Some(Ranges { range: vec![Range { begin: 31_077, end: 31_077 }] });
        task.resources.push(Resource {
            name: "ports".into(),
            r#type: Type::Ranges as i32,
            ranges,
            ..Default::default()
        });
    });
    eventually(SOON, "it listens", || get(31_077, "/").is_some());
    framework.launch("has not", &listen(31_078));
    let failed = framework.until("has not", "TASK_FAILED");
    assert_eq!(failed.reason().as_str_name(), "REASON_CONTAINER_LIMITATION", "{failed:?}");
    assert!(failed.message().starts_with("Listening on port 31078"), "{}", failed.message());
    assert_eq!(framework.states("has").last().map(String::as_str), Some("TASK_RUNNING"));
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn the_operator_sets_defaults_and_forbids_to_share_namespaces() {
    let test = "the_operator_sets_defaults_and_forbids_to_share_namespaces";
    let flags = [
        "--isolation=filesystem/linux,namespaces/pid,namespaces/ipc",
        "--disallow_sharing_agent_pid_namespace",
        "--disallow_sharing_agent_ipc_namespace",
        "--default_container_shm_size=3MB",
        r#"--default_container_info={"type":"MESOS","volumes":[{"mode":"RO","host_path":"/etc","container_path":"given"}]}"#,
    ];
    let (cluster, port) = cluster(test, &flags);
    assert_eq!(get_json(port, "/flags")["flags"]["launcher"], "linux");
    let framework = Framework::start(cluster.port);
    let script = "ls given/passwd; grep -c '/dev/shm .*size=3072k' /proc/mounts
        test -w /proc/sys/kernel/core_pattern || echo protected; cat /proc/timer_list /proc/keys; echo end";
    framework.launch("plain", script);
    assert_eq!(super::until_end(&cluster, "plain"), "given/passwd\n1\nprotected\nend\n");
    let pid = LinuxInfo { share_pid_namespace: Some(true), ..Default::default() };
    let ipc = LinuxInfo {
        ipc_mode: Some(mesos_api::v1::linux_info::IpcMode::ShareParent as i32),
        ..Default::default()
    };
    for (kind, linux) in [("pid", pid), ("ipc", ipc)] {
        framework.launch_in(with_linux(linux), kind, "true");
        let failed = framework.until(kind, "TASK_FAILED");
        assert!(failed.message().contains(&format!("--disallow_sharing_agent_{kind}")), "{failed:?}");
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_in_the_network_none_reaches_only_itself() {
    let test = "a_task_in_the_network_none_reaches_only_itself";
    super::require("/usr/lib/cni/loopback");
    let (cluster, port) = cluster(test, &["--isolation=filesystem/linux,network/cni"]);
    let framework = Framework::start(cluster.port);
    let none = || super::described(serde_json::json!({ "network_infos": [{ "name": "none" }] }));
    let script = format!(
        "ip -o link show up | cut -d' ' -f2; curl -s --noproxy '*' 127.0.0.1:{port}; echo $?; echo end"
    );
    let mut member = task("member", &script);
    member.container = none();
    framework.launch_group(vec![member]);
    // curl exits with 7 if it cannot connect.
    assert_eq!(super::until_end(&cluster, "member"), "lo:\n7\nend\n");
    framework.launch_in(none(), "alone", &script);
    assert!(framework.until("alone", "TASK_FAILED").message().contains("in a task group"));
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn the_help_says_what_each_isolator_needs() {
    let help = mesos().args(["agent", "--help"]).output().expect("it runs").stdout;
    let help = String::from_utf8_lossy(&help);
    assert!(
        help.lines().any(|it| it.contains("disk/xfs") && it.ends_with("Needs root, XFS with prjquota")),
        "{help}"
    );
}
