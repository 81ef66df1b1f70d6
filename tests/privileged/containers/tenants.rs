//! An unprivileged task cannot make the agent act with root's permissions on its behalf.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use mesos_api::v1::{CommandInfo, ExecutorInfo, TaskInfo};
use mesos_testkit::framework::task;
use mesos_testkit::{SOON, eventually, get_json, mesos, post};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::escapes::CAPABILITIES;
use super::{Framework, TestImage, cluster, described, require, until_end};

/// A directory that only root may write, with the world-writable `hidden/open` behind a directory that only root may enter.
fn host() -> TempDir {
    let host = tempfile::tempdir().expect("a directory");
    fs::create_dir_all(host.path().join("hidden/open")).expect("made");
    fs::write(host.path().join("hidden/open/file"), "end\n").expect("written");
    for (path, mode) in [("", 0o755), ("hidden", 0o700), ("hidden/open", 0o777), ("hidden/open/file", 0o644)]
    {
        fs::set_permissions(host.path().join(path), Permissions::from_mode(mode)).expect("changed");
    }
    host
}

fn as_nobody(task: &mut TaskInfo) {
    task.command.as_mut().expect("a command").user = Some("nobody".into());
}

fn launch(framework: &Framework, id: &str, script: &str, container: Value) {
    framework.launch_with(id, script, |task| {
        as_nobody(task);
        task.container = described(container);
    });
}

fn volume(source: impl AsRef<Path>, target: impl AsRef<Path>) -> Value {
    json!({ "mode": "RW", "host_path": source.as_ref(), "container_path": target.as_ref() })
}

fn names_in(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("it is there").flatten();
    entries.map(|it| it.file_name().to_string_lossy().into_owned()).collect()
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn volumes_are_opened_and_created_with_the_permissions_of_the_task() {
    let test = "volumes_are_opened_and_created_with_the_permissions_of_the_task";
    let (directory, other, images) = (host(), host(), tempfile::tempdir().expect("a directory"));
    let (host, allowed) = (directory.path(), other.path().join("hidden"));
    let open = host.join("hidden/open");
    symlink(&open, allowed.join("link")).expect("linked");
    let mut image = TestImage::default();
    image.save(&images.path().join("plain:1.tar"));
    image.config["config"]["WorkingDir"] = "/host/hidden/open".into();
    image.save(&images.path().join("inside:1.tar"));
    let flags = [
        "--isolation=filesystem/linux,docker/runtime,namespaces/pid",
        &format!("--docker_registry={}", images.path().display()),
        &format!("--allowed_host_paths={}", allowed.display()),
    ];
    let (cluster, _) = cluster(test, &flags);
    let framework = Framework::start(cluster.port);
    let (denied, unreachable) = ("Permission denied", "--allowed_host_paths");
    let refused = [
        (None, vec![volume(host, "a"), volume("/etc/passwd", "a/new")], denied),
        (None, vec![volume(host, "a"), volume("/etc/passwd", "a/hidden/open/new")], denied),
        (None, vec![volume(&open, "a")], unreachable),
        (None, vec![volume(host, "a"), volume("a/hidden/open", "b")], denied),
        (None, vec![volume(allowed.join("link"), "a")], unreachable),
        (None, vec![volume(host, "/proc")], "may not cover"),
        (None, vec![volume(host, cluster.dir.path())], "may not cover"),
        (Some("plain:1"), vec![volume(host, "/host"), volume("/etc/passwd", "/host/new")], denied),
        (Some("plain:1"), vec![volume(host, "/host"), volume("/etc", "/host/hidden/open/new")], denied),
        (Some("plain:1"), vec![volume(host, "/mnt/mesos/sandbox"), volume("/etc", "new")], denied),
        (Some("inside:1"), vec![volume(host, "/host")], denied),
    ];
    let container = |image: Option<&str>, volumes: &[Value]| match image {
        Some(name) => {
            json!({ "volumes": volumes, "mesos": { "image": { "type": "DOCKER", "docker": { "name": name } } } })
        }
        None => json!({ "volumes": volumes }),
    };
    for (n, (image, volumes, why)) in refused.iter().enumerate() {
        launch(&framework, &format!("t{n}"), "true", container(*image, volumes));
        let failed = framework.until(&format!("t{n}"), "TASK_FAILED");
        assert!(failed.message().contains(why), "{volumes:?}: {}", failed.message());
    }
    // The launcher does not create its `/dev` symlinks in a volume mounted there.
    launch(&framework, "dev", "true", container(Some("plain:1"), &[volume(host, "/dev")]));
    eventually(SOON, "it has terminated", || {
        framework.states("dev").iter().any(|state| state == "TASK_FINISHED" || state == "TASK_FAILED")
    });
    assert_eq!((names_in(host), names_in(&open)), (vec!["hidden".to_owned()], vec!["file".to_owned()]));

    let volumes = [volume(allowed.join("open"), "deep/a"), volume("/etc/passwd", "deep/a/new")];
    for (id, image) in [("allowed", None), ("in-image", Some("plain:1"))] {
        launch(
            &framework,
            id,
            "cd $MESOS_SANDBOX; test -s deep/a/new && touch deep/own && cat deep/a/file",
            container(image, &volumes),
        );
        assert_eq!(until_end(&cluster, id), "end\n");
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_of_a_group_and_its_checks_and_shells_have_only_the_privileges_of_its_user() {
    let test = "a_task_of_a_group_has_only_the_privileges_of_its_user";
    let (cluster, _) = cluster(test, &["--isolation=linux/capabilities", CAPABILITIES]);
    let framework = Framework::start(cluster.port);
    let shown = "echo $(id -un) $(grep CapEff /proc/self/status)";
    let expected = "nobody CapEff: 0000000000000000";
    let mut member = task("member", &format!("{shown}; echo end; sleep 1000"));
    as_nobody(&mut member);
    let check = json!({ "type": "COMMAND", "command": { "value": format!("test \"$({shown})\" = '{expected}'") },
        "delay_seconds": 0, "grace_period_seconds": 0 });
    member.health_check = Some(mesos_api::json::from_value(&check).expect("a check"));
    framework.launch_group(vec![member]);
    assert_eq!(until_end(&cluster, "member"), format!("{expected}\nend\n"));
    assert_eq!(framework.until_it("member", "is checked", |it| it.healthy.is_some()).healthy, Some(true));
    let mut exec = mesos();
    exec.args(["exec", "-i=false", "member", "--", "sh", "-c", shown]).env("MESOS_MASTER", cluster.address());
    assert_eq!(String::from_utf8_lossy(&exec.output().expect("it runs").stdout).trim(), expected);
}

/// An executor that speaks Apache Mesos's libprocess protocol and opens a connection per message. It writes
/// its address to a file, and registers once the file `go` exists.
const EXECUTOR: &str = r#"
import http.client, os, socket, threading, time
field = lambda number, data: bytes([number << 3 | 2, len(data)]) + data
ids = [field(1, os.environ[f"MESOS_{name}_ID"].encode()) for name in ("FRAMEWORK", "EXECUTOR")]
server = socket.create_server(("127.0.0.1", 0))
own = "executor(1)@127.0.0.1:%d" % server.getsockname()[1]
def send(name, body):
    agent = http.client.HTTPConnection(os.environ["MESOS_AGENT_ENDPOINT"])
    agent.request("POST", "/slave(1)/mesos.internal." + name, body, {"Libprocess-From": own})
    agent.getresponse(), agent.close()
def refuse_links():
    while True:
        connection = server.accept()[0]
        if connection.recv(4096).startswith(b"GET"):
            connection.sendall(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")
        kept.append(connection)
kept = []
threading.Thread(target=refuse_links, daemon=True).start()
open(os.environ["SHARED"] + "/new", "w").write(own + " " + os.environ["MESOS_FRAMEWORK_ID"])
os.rename(os.environ["SHARED"] + "/new", os.environ["SHARED"] + "/address")
while not os.path.exists(os.environ["SHARED"] + "/go"): time.sleep(0.01)
send("RegisterExecutorMessage", field(1, ids[0]) + field(2, ids[1]))
status = field(1, field(1, b"t")) + b"\x10\x01"
send("StatusUpdateMessage", field(1, field(1, ids[0]) + field(4, status) + b"\x29" + bytes(8) + field(6, b"u" * 16)))
time.sleep(1000)
"#;

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn driver_executor_cannot_be_spoofed_from_outside_its_container() {
    let test = "driver_executor_cannot_be_spoofed_from_outside_its_container";
    let (cluster, port) = cluster(test, &["--executor_shutdown_grace_period=100ms"]);
    require("/usr/bin/python3");
    let shared = tempfile::tempdir().expect("a directory");
    fs::write(shared.path().join("executor.py"), EXECUTOR).expect("written");
    let framework = Framework::start(cluster.port);
    framework.launch_with("t", "", |task| {
        let value = Some(format!("SHARED={0} /usr/bin/python3 {0}/executor.py", shared.path().display()));
        let command = Some(CommandInfo { value, ..Default::default() });
        task.command = None;
        task.executor = Some(ExecutorInfo { executor_id: "e".into(), command, ..Default::default() });
    });
    eventually(SOON, "the executor listens", || shared.path().join("address").exists());
    let written = fs::read_to_string(shared.path().join("address")).expect("read");
    let (address, framework_id) = written.split_once(' ').expect("both");
    let field = |number: u8, data: &[u8]| [&[number << 3 | 2, data.len() as u8], data].concat();
    let id = |number: u8, value: &str| field(number, &field(1, value.as_bytes()));
    let mut n_refused = 0.0;
    let mut forge = |name: &str, body: Vec<u8>| {
        let path = format!("/slave(1)/mesos.internal.{name}");
        assert_eq!(post(port, &path, &[("Libprocess-From", address)], &body).expect("an answer").0, 202);
        n_refused += 1.0;
        eventually(SOON, &format!("{name} is refused"), || {
            get_json(port, "/metrics/snapshot")["slave/unauthenticated_executor_messages"].as_f64()
                == Some(n_refused)
        });
    };
    forge("RegisterExecutorMessage", [id(1, framework_id), id(2, "e")].concat());
    fs::write(shared.path().join("go"), "").expect("written");
    framework.until("t", "TASK_RUNNING");
    forge("ReregisterExecutorMessage", [id(1, "e"), id(2, framework_id)].concat());
    // The agent would respond to an unknown executor with a shutdown message, sent to the real executor's
    // address.
    forge("RegisterExecutorMessage", [id(1, framework_id), id(2, "unknown")].concat());
    forge(
        "ExecutorToFrameworkMessage",
        [id(1, "a"), id(2, framework_id), id(3, "e"), field(4, b"data")].concat(),
    );
    let failed = field(4, &[id(1, "t"), vec![0x10, 3]].concat());
    let update =
        [id(1, framework_id), failed, vec![0x29, 0, 0, 0, 0, 0, 0, 0, 0], field(6, &[7; 16])].concat();
    forge("StatusUpdateMessage", field(1, &update));
    assert_eq!(framework.states("t"), ["TASK_RUNNING"]);
}
