//! `--isolation=auto`, which the package, `mesos init` and `mesos local` use.

use std::fs;
use std::path::Path;
use std::process::Command;

use mesos_testkit::framework::task;
use mesos_testkit::{Cluster, Daemon, Local, SOON, agent_command_at, eventually_is, get, get_json};
use serde_json::json;

use super::{Framework, TestImage, cluster, cluster_with, container, until_end};

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn an_image_answers_on_its_port_after_init() {
    let images = tempfile::tempdir().expect("a directory");
    let mut image = TestImage::with(&["/bin/sh", "/bin/busybox"]);
    let script = "busybox grep -E '^(Uid|CapEff|Seccomp):' /proc/self/status >/etc/index.html
        busybox unshare -U busybox true || exec busybox httpd -f -h /etc";
    image.config["config"]["Cmd"] = json!(["/bin/sh", "-c", script]);
    image.save(&images.path().join("web:1.tar"));
    let cluster = Cluster::builder()
        .agent_flags(&[
            &format!("--docker_registry={}", images.path().display()),
            "--resources=cpus:2;mem:1024;ports:[29950-29950]",
        ])
        .start();
    cluster.ok(&["run", "web", "--image=web:1", "--port=80"]);
    // Root, with Docker's capabilities and a seccomp filter.
    let status = "Uid:\t0\t0\t0\t0\nCapEff:\t00000000a80425fb\nSeccomp:\t2\n".to_owned();
    eventually_is(SOON, "the app answers", Some((200, status)), || get(29950, "/"));
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_member_runs_an_image_as_its_own_root() {
    let cluster = Cluster::start();
    let output =
        cluster.ok(&["execute", "--image", cluster.image(), "--command=id -u; cat /proc/self/uid_map"]);
    assert_eq!(Vec::from_iter(output.split_whitespace()), ["0", "0", "1073741824", "65536"]);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn an_agent_in_an_unprivileged_container_says_what_it_left_out() {
    let (cluster, _) = cluster_with("left_out", &|command| {
        // As in a container: no SYS_ADMIN, and the cgroups and parts of /proc are masked.
        let confine = r#"mount -t tmpfs none /sys/fs/cgroup && mount -t tmpfs none /proc/fs &&
            exec setpriv --bounding-set=-sys_admin,-net_admin "$@" --isolation=auto --ip=127.0.0.1"#;
        let mut confined = Command::new("unshare");
        confined
            .args(["--mount", "sh", "-c", confine, "sh"])
            .arg(command.get_program())
            .args(command.get_args());
        *command = confined;
    });
    let shown = cluster.run(&["agents", "show", "S0"]).stdout;
    assert!(shown.lines().any(|it| it.starts_with("left out") && it.contains("cgroups/mem")), "{shown}");
    let framework = Framework::start(cluster.port);
    framework.launch_with("plain", "test $(id -un) = nobody", |task| {
        task.command.as_mut().expect("a command").user = Some("nobody".to_owned());
    });
    framework.launch_in(container("test:1"), "image", "true");
    framework.until("plain", "TASK_FINISHED");
    let failed = framework.until("image", "TASK_FAILED");
    assert!(failed.message().contains("auto left out: requires the capability SYS_ADMIN"), "{failed:?}");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_fetch_that_fills_the_disk_says_so() {
    let (cluster, _) = cluster_with("full_disk", &|command| {
        let mut flags = command.get_args().filter_map(|it| it.to_str());
        let work_dir = flags.find_map(|it| it.strip_prefix("--work_dir=")).expect("a work directory");
        let mut confined = Command::new("unshare");
        confined
            .args([
                "--mount",
                "sh",
                "-c",
                r#"mkdir -p "$0" && mount -t tmpfs -o size=8m none "$0" && exec "$@""#,
            ])
            .args([work_dir.as_ref(), command.get_program()])
            .args(command.get_args());
        *command = confined;
    });
    let large = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&large, vec![1; 16 << 20]).expect("its content");
    let framework = Framework::start(cluster.port);
    framework.launch_with("large", "true", |task| {
        let uri = mesos_api::v1::command_info::Uri {
            value: large.path().display().to_string(),
            ..Default::default()
        };
        task.command.as_mut().expect("a command").uris = vec![uri];
    });
    let failed = framework.until("large", "TASK_FAILED");
    assert!(failed.message().contains("the sandbox's disk is full"), "{failed:?}");
    framework.launch("next", "true");
    framework.until("next", "TASK_FINISHED");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn tasks_survive_the_switch_to_auto() {
    let (mut cluster, port) = cluster("switch_to_auto", &[]);
    let framework = Framework::start(cluster.port);
    framework.launch_group(vec![task("grouped", "sleep 1000")]);
    framework.launch("old", "sleep 1000");
    for id in ["grouped", "old"] {
        framework.until(id, "TASK_RUNNING");
    }
    cluster.agents[0].signal("-TERM");
    cluster.agents[0].wait(SOON);
    let flags = ["--isolation=auto"];
    cluster.agents[0] = Daemon::start(agent_command_at(port, cluster.port, cluster.dir.path()).args(flags));
    eventually_is(SOON, "the agent is registered", Some(1.0), || {
        get_json(port, "/metrics/snapshot")["slave/registered"].as_f64()
    });
    framework.launch("new", "grep Seccomp: /proc/self/status; echo end");
    assert_eq!(until_end(&cluster, "new"), "Seccomp:\t2\nend\n");
    for id in ["grouped", "old"] {
        let output = cluster.run(&["exec", "-i=false", id, "--", "true"]);
        assert_eq!(output.code, Some(0), "{output:?}");
        framework.kill(id);
        framework.until(id, "TASK_KILLED");
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn local_agents_have_their_own_cgroups_and_remove_them() {
    let local = Local::start(&["--agents=2", "--services=false"]);
    let agents = get_json(local.port, "/slaves");
    let roots = [0, 1].map(|n| {
        let id = agents["slaves"][n]["id"].as_str().expect("an ID");
        let flags = get_json(local.port, &format!("/relay/agents/{id}/flags"));
        flags["flags"]["cgroups_root"].as_str().expect("a cgroup").to_owned()
    });
    assert_ne!(roots[0], roots[1]);
    let exists = |root: &String| {
        let mut hierarchies = fs::read_dir("/sys/fs/cgroup").expect("cgroups").flatten();
        Path::new("/sys/fs/cgroup").join(root).exists() || hierarchies.any(|it| it.path().join(root).exists())
    };
    assert!(roots.iter().all(exists), "{roots:?}");
    drop(local);
    assert!(!roots.iter().any(exists), "{roots:?}");
}
