//! What a process in an image sees, compared with a real Docker engine, and what its checks and sessions inherit.

use std::fs;
use std::path::Path;

use mesos_api::v1::TaskInfo;
use mesos_testkit::framework::task;
use mesos_testkit::{Cluster, Daemon, SOON, agent_command_at, eventually_is};
use serde_json::{Value, json};

use super::docker::{Engine, enter};
use super::{Framework, TestImage, cluster, container, until_end};

const ISOLATION: &str = "--isolation=filesystem/linux,docker/runtime,namespaces/pid,namespaces/ipc";

/// Prints everything that must be the same under Docker.
const VIEW: &str = r#"echo process $$ >> /proc/1/fd/1; id; pwd; umask; env | grep -vE '^(MESOS|LIBPROCESS)_' | sort
grep -E '^(Groups|Cap...|SigBlk|Seccomp):' /proc/self/status
trap 'echo trapped' INT HUP; kill -INT $$; kill -HUP $$
for it in /dev/*; do [ $it = /dev/core ] || stat -c '%N %F %t:%T' $it; done
stat -c '%n %a %u:%g' . /data /data/seed /new /dev/shm
awk '$2 ~ "^/(proc|sys|dev/pts|dev/mqueue)$" { print $2, $3, $4 }' /proc/mounts | sort
awk '$2 ~ "^/(data|new|proc/(sys|irq|bus|fs)|sys/firmware)$" { print $2, substr($4, 1, 2) }' /proc/mounts | sort
cat /proc/kcore /proc/keys /proc/timer_list 2> /dev/null | head -c 1 | wc -c
test -f /etc/resolv.conf && test -p /dev/stdout && echo end 1<> /dev/stdout"#;

/// A BusyBox filesystem with the user `app`. Its `nobody` is root.
fn layer() -> Vec<u8> {
    let mut layer = tar::Builder::new(Vec::new());
    let [programs, _] = TestImage::with(&["/bin/busybox"]).layers;
    for entry in tar::Archive::new(&*programs).entries().expect("an archive") {
        let entry = entry.expect("an entry");
        layer.append(&entry.header().clone(), entry).expect("added");
    }
    let mut add = |path: &str, kind: tar::EntryType, owner: u64, text: &str| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(0o755);
        header.set_uid(owner);
        header.set_gid(owner);
        header.set_mtime(0);
        header.set_size(if kind.is_file() { text.len() as u64 } else { 0 });
        match kind.is_symlink() {
            true => layer.append_link(&mut header, path, text).expect("added"),
            false => layer.append_data(&mut header, path, text.as_bytes()).expect("added"),
        }
    };
    use tar::EntryType::{Directory, Regular, Symlink};
    // Some versions of Docker give implied directories the mode 0600.
    add("bin", Directory, 0, "");
    add("etc", Directory, 0, "");
    for name in "sh id env grep sort stat awk cat head wc sleep chmod".split(' ') {
        add(&format!("bin/{name}"), Symlink, 0, "busybox");
    }
    add("etc/passwd", Regular, 0, "root:x:0:0::/root:\napp:x:70:71::/home/app:\nnobody:x:0:0::/:\n");
    add("etc/group", Regular, 0, "root:x:0:\nwheel:x:10:root\napp:x:71:\nssl:x:80:app\n");
    add("etc/resolv.conf", Symlink, 0, "../run/resolver/resolv.conf");
    add("data", Directory, 70, "");
    add("data/seed", Regular, 70, "");
    layer.into_inner().expect("whole")
}

fn save(directory: &Path, name: &str, config: &Value) {
    let image = TestImage { layers: [layer(), vec![0; 1024]], config: json!({ "config": config }) };
    image.save(&directory.join(format!("{name}.tar")));
}

/// Makes the task run the image's own command.
fn run_image(task: &mut TaskInfo, image: &str) {
    task.container = container(image);
    let command = task.command.as_mut().expect("a command");
    (command.shell, command.value) = (Some(false), None);
}

pub(super) fn set_init(task: &mut TaskInfo, init: bool) {
    let options = json!({ "name": "MESOS_PROCESS_OPTIONS", "value": json!({ "init": init }).to_string() });
    let variables = mesos_api::json::from_value(&json!({ "variables": [options] })).expect("variables");
    task.command.as_mut().expect("a command").environment = Some(variables);
}

fn run_in_docker(engine: &Engine, name: &str, mut config: Value, output: &Path) -> String {
    config["Image"] = "view".into();
    config["HostConfig"] = json!({ "NetworkMode": "host" });
    let call = |path: String, body: &str| {
        let answer = engine.ask("POST", &path, "Content-Type: application/json\r\n", body.as_bytes());
        let (status, text) = answer.expect("an answer");
        assert!(status < 300, "{path}: {text}");
        text
    };
    let created = call(format!("/containers/create?name={name}"), &config.to_string());
    call(format!("/containers/{name}/start"), "");
    call(format!("/containers/{name}/wait"), "");
    let created: Value = serde_json::from_str(&created).expect("JSON");
    let id = created["Id"].as_str().expect("an ID");
    let log = fs::read_to_string(output.join(format!("{id}/{id}-json.log"))).expect("a log");
    let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    lines.map(|line| line["log"].as_str().expect("a text").to_owned()).collect()
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_process_sees_the_same_as_under_docker() {
    let Some(directory) = enter("process::a_process_sees_the_same_as_under_docker") else { return };
    let engine = Engine::start(&directory);
    let imported = engine.ask("POST", "/images/create?fromSrc=-&repo=view", "", &layer());
    assert_eq!(imported.map(|it| it.0), Some(200));
    let registry = format!("--docker_registry={}", directory.display());
    let (cluster, _) = cluster("same_as_docker", &["--isolation=auto", &registry]);
    let framework = Framework::start(cluster.port);
    for (name, user, working_dir) in
        [("root", "", ""), ("name", "app", "/a/b"), ("uid", "5", ""), ("group", "70:ssl", "/data")]
    {
        let config = json!({
            "Entrypoint": ["sh", "-c"], "Cmd": [VIEW], "User": user, "WorkingDir": working_dir,
            "Env": ["A=b=c"], "Volumes": { "/data": {}, "/new": {} },
        });
        save(&directory, name, &config);
        framework.launch_with(name, "", |task| run_image(task, name));
        let expected = run_in_docker(&engine, name, config, &directory.join("data/containers"));
        framework.until(name, "TASK_FINISHED");
        assert_eq!(until_end(&cluster, name), expected, "{name}");
    }
    eventually_is(SOON, "no cgroup is left", 0, || super::groups("same_as_docker").len());
    super::remove_roots("same_as_docker");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn checks_sessions_and_the_stop_signal_follow_the_launch_across_a_restart() {
    let images = tempfile::tempdir().expect("a directory");
    // The program keeps neither its environment nor its directory. Its child would die of the stop signal.
    let program = "cd /; trap 'kill $!; wait $!; exit $?' 37; sleep 1000 & echo end; wait";
    let config = json!({
        "Cmd": ["env", "-i", "sh", "-c", program], "User": "app", "WorkingDir": "/data", "Env": ["COLOR=green"],
        "StopSignal": "SIGRTMIN+3",
    });
    save(images.path(), "app", &config);
    let registry = format!("--docker_registry={}", images.path().display());
    let flags = [ISOLATION, &registry];
    let (mut cluster, port) = cluster("follow_the_launch", &flags);
    let framework = Framework::start(cluster.port);
    let (show, expected) = ("$(id -u) $(id -G) $HOME $COLOR $PWD", "70 71 80 /home/app green /data");
    let check = json!({ "type": "COMMAND", "delay_seconds": 0, "command": { "value": format!("test \"{show}\" = '{expected}'") } });
    let configure = |task: &mut TaskInfo| {
        run_image(task, "app");
        task.health_check = Some(mesos_api::json::from_value(&check).expect("a check"));
    };
    framework.launch_with("single", "", configure);
    until_end(&cluster, "single");
    let mut member = task("member", "");
    configure(&mut member);
    framework.launch_group(vec![member]);
    until_end(&cluster, "member");
    let script = format!("cat /dev/stdin; echo -n {show} > /dev/stdout");
    let exec = |cluster: &Cluster, id: &str| {
        cluster.run(&["exec", "-i=false", id, "--", "sh", "-c", &script]).stdout
    };
    for id in ["single", "member"] {
        framework.until_it(id, "is healthy", |it| it.healthy == Some(true));
        assert_eq!(exec(&cluster, id), expected, "{id}");
    }
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    cluster.agents[0] = Daemon::start(agent_command_at(port, cluster.port, cluster.dir.path()).args(flags));
    for id in ["single", "member"] {
        eventually_is(SOON, "a session after the restart", expected.to_owned(), || exec(&cluster, id));
        let mut message = None;
        // The master does not repeat a kill that an agent has missed.
        mesos_testkit::eventually(SOON, "the task is killed", || {
            framework.kill(id);
            message = framework
                .updates(id)
                .into_iter()
                .find(|it| it.state().is_terminal())
                .and_then(|it| it.message);
            message.is_some()
        });
        assert_eq!(message.as_deref(), Some("Command exited with status 143"), "{id}");
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn apache_semantics_use_host_users_and_the_sandbox() {
    let images = tempfile::tempdir().expect("a directory");
    save(images.path(), "app", &json!({ "User": "app" }));
    let registry = format!("--docker_registry={}", images.path().display());
    let (cluster, _) = cluster("apache_semantics", &[ISOLATION, "--image_semantics=mesos", &registry]);
    let framework = Framework::start(cluster.port);
    for (id, user, uid) in [("default", None, 0), ("named", Some("nobody"), 65534)] {
        framework.launch_with(
            id,
            "id -u; pwd; chmod 666 /dev/null || chmod 666 /proc/1/fd/0 || echo end",
            |task| {
                task.container = container("app");
                task.command.as_mut().expect("a command").user = user.map(str::to_owned);
            },
        );
        assert_eq!(until_end(&cluster, id), format!("{uid}\n/mnt/mesos/sandbox\nend\n"));
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn the_children_of_a_shell_get_the_grace_period() {
    let images = tempfile::tempdir().expect("a directory");
    save(images.path(), "app", &json!({}));
    let registry = format!("--docker_registry={}", images.path().display());
    let (cluster, _) = cluster("children_of_a_shell", &[ISOLATION, &registry]);
    let framework = Framework::start(cluster.port);
    let script =
        r#"sh -c 'trap "sleep 0.3; echo saved; exit" TERM; echo end; while :; do sleep 0.1; done'; true"#;
    let configure = |task: &mut TaskInfo| {
        task.container = container("app");
        let policy = json!({ "grace_period": { "nanoseconds": 600_000_000_000_i64 } });
        task.kill_policy = Some(mesos_api::json::from_value(&policy).expect("a policy"));
    };
    let stop = |id| {
        until_end(&cluster, id);
        framework.kill(id);
        framework.until(id, "TASK_KILLED");
        eventually_is(SOON, id, true, || cluster.run(&["logs", id]).stdout.contains("saved"));
    };
    framework.launch_with("single", script, configure);
    stop("single");
    let mut member = task("member", script);
    configure(&mut member);
    framework.launch_group(vec![member]);
    stop("member");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_command_is_process_1_unless_it_asks_for_an_init() {
    let images = tempfile::tempdir().expect("a directory");
    save(images.path(), "app", &json!({ "Cmd": ["/missing"] }));
    let registry = format!("--docker_registry={}", images.path().display());
    let (cluster, _) = cluster("process_1", &[ISOLATION, &registry]);
    let framework = Framework::start(cluster.port);
    for (id, init, expected) in [("alone", false, "1\nend\n"), ("with-init", true, "2\nend\n")] {
        framework.launch_with(id, "echo $$; echo end; sleep 1000; echo went on", |task| {
            task.container = container("app");
            set_init(task, init);
        });
        assert_eq!(until_end(&cluster, id), expected);
        framework.kill(id);
        framework.until(id, "TASK_KILLED");
        assert_eq!(cluster.run(&["logs", id]).stdout, expected, "a script ends at its stop signal");
    }
    framework.launch_with("missing", "", |task| run_image(task, "app"));
    assert!(framework.until("missing", "TASK_FAILED").message().contains("could not execute `/missing`"));
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_check_that_times_out_leaves_no_zombie() {
    let images = tempfile::tempdir().expect("a directory");
    save(images.path(), "app", &json!({ "Cmd": ["sleep", "1000"] }));
    let registry = format!("--docker_registry={}", images.path().display());
    let (cluster, _) = cluster("no_zombie", &[ISOLATION, &registry]);
    let framework = Framework::start(cluster.port);
    let check = json!({
        "type": "COMMAND", "command": { "value": "exec sleep 1000" }, "delay_seconds": 0, "grace_period_seconds": 0,
        "timeout_seconds": 1, "interval_seconds": 600, "consecutive_failures": 100,
    });
    framework.launch_with("t", "", |task| {
        run_image(task, "app");
        task.health_check = Some(mesos_api::json::from_value(&check).expect("a check"));
    });
    framework.until_it("t", "is unhealthy", |it| it.healthy == Some(false));
    let states =
        cluster.run(&["exec", "-i=false", "t", "--", "sh", "-c", "grep State /proc/[0-9]*/status"]).stdout;
    assert!(states.contains("sleeping") && !states.contains("zombie"), "{states}");
}
