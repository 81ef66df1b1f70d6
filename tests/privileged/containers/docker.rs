//! Tests against a real Docker engine and registry. Both run in their own namespaces, so they leave nothing
//! behind.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use mesos_api::v1::container_info::DockerInfo;
use mesos_api::v1::container_info::docker_info::{Network, PortMapping};
use mesos_api::v1::value::{Range, Ranges, Scalar};
use mesos_api::v1::{
    CheckInfo, CommandInfo, ContainerInfo, ExecutorInfo, HealthCheck, Parameter, Resource, TaskInfo, Volume,
    check_info, container_info, health_check, value, volume,
};
use mesos_testkit::framework::Framework;
use mesos_testkit::{
    Cluster, Daemon, SOON, agent_command, agent_command_at, eventually, eventually_is, eventually_ok,
    free_port, get, get_json, master_command, post, sleepers, unique_sleep,
};
use serde_json::{Value, json};

use super::{cluster, kill_supervisor, root_of};

/// The environment variable that passes the test's directory to the re-executed test process.
const INSIDE: &str = "DOCKER_TEST_DIRECTORY";
pub(super) const IMAGE: &str = "127.0.0.1:5000/test:1";
/// The htpasswd entry for user `alice` with password `secret`.
pub(super) const ACCOUNT: &str = "alice:$2b$04$yzh5OjjVM7N31ST2aJ2kV.wStx/cwZqDb31e/ERaKPz3FtluSF.Qq\n";
const CREDENTIALS: &str = r#"{"username":"alice","password":"secret"}"#;
const PORT: u16 = 31_077;

/// Re-executes the test in new network, mount and PID namespaces. Returns the test's directory in the child,
/// and `None` in the parent.
pub(super) fn enter(test: &str) -> Option<PathBuf> {
    if let Ok(directory) = std::env::var(INSIDE) {
        run("ip", &["link", "set", "lo", "up"]);
        fs::write(Path::new(&directory).join("started"), "").expect("written");
        return Some(directory.into());
    }
    ["/usr/sbin/dockerd", "/usr/bin/docker-registry", "/bin/busybox"].into_iter().for_each(super::require);
    let directory = tempfile::tempdir().expect("a directory");
    let own = std::env::current_exe().expect("this program");
    let own = own.to_str().expect("its path");
    let namespaces = ["--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"];
    let status = Command::new("unshare")
        .args(namespaces)
        .args([own, "--ignored", "--exact", test, "--nocapture"])
        .env(INSIDE, directory.path())
        .status();
    for hierarchy in fs::read_dir("/sys/fs/cgroup").expect("cgroups").flatten() {
        let group = hierarchy.path().join(group_of(directory.path()));
        let inner = fs::read_dir(&group).into_iter().flatten().flatten().map(|it| it.path());
        inner.filter(|it| it.is_dir()).chain([group.clone()]).for_each(|it| drop(fs::remove_dir(it)));
    }
    assert!(status.expect("unshare runs").success(), "see above");
    assert!(directory.path().join("started").exists(), "no test is named {test}");
    None
}

/// Returns the parent cgroup of the engine's containers.
fn group_of(directory: &Path) -> String {
    format!("mesos-tests-docker{}", directory.file_name().unwrap_or_default().to_string_lossy())
}

pub(super) fn run(program: &str, arguments: &[&str]) {
    let done = Command::new(program).args(arguments).output().expect("it runs");
    assert!(done.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
}

pub(super) struct Engine {
    pub(super) socket: PathBuf,
    _daemons: [Daemon; 2],
}

impl Engine {
    pub(super) fn start(directory: &Path) -> Engine {
        let path = |name: &str| directory.join(name).display().to_string();
        let socket = directory.join("socket");
        let mut engine = Command::new("/usr/sbin/dockerd");
        engine
            .args(["--data-root", &path("data"), "--exec-root", &path("exec"), "--pidfile", &path("pid")])
            .args(["--host", &format!("unix://{}", socket.display())])
            .args(["--iptables=false", "--ip6tables=false", "--storage-driver=vfs", "--log-level=error"])
            .arg(format!("--cgroup-parent=/{}", group_of(directory)))
            .stderr(Stdio::null());
        fs::write(directory.join("accounts"), ACCOUNT).expect("written");
        let registry = json!({
            "version": "0.1", "log": { "level": "error" }, "http": { "addr": "127.0.0.1:5000" },
            "storage": { "filesystem": { "rootdirectory": path("registry") } },
            "auth": { "htpasswd": { "realm": "test", "path": path("accounts") } },
        });
        // JSON is valid YAML.
        fs::write(directory.join("registry.yml"), registry.to_string()).expect("written");
        let mut registry = Command::new("/usr/bin/docker-registry");
        registry.args(["serve", &path("registry.yml")]).stdout(Stdio::null()).stderr(Stdio::null());
        let daemons = [&mut engine, &mut registry].map(Daemon::start);
        let engine = Engine { socket, _daemons: daemons };
        eventually(SOON, "the engine answers", || {
            engine.ask("GET", "/_ping", "", b"").is_some_and(|(status, _)| status == 200)
        });
        eventually(SOON, "the registry answers", || get(5000, "/v2/").is_some());
        engine
    }

    /// Sends a request and returns the response's status and body.
    pub(super) fn ask(&self, method: &str, path: &str, headers: &str, body: &[u8]) -> Option<(u16, String)> {
        let mut stream = UnixStream::connect(&self.socket).ok()?;
        let length = body.len();
        // HTTP/1.0, so that a long response is not chunked.
        let head =
            format!("{method} {path} HTTP/1.0\r\nHost: d\r\n{headers}Content-Length: {length}\r\n\r\n");
        stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body)).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
    }

    fn must(&self, method: &str, path: &str, headers: &str, body: &[u8]) -> String {
        let (status, answer) = self.ask(method, path, headers, body).expect("an answer");
        assert!(status < 300, "{method} {path}: {status} {answer}");
        assert!(!answer.contains("errorDetail"), "{method} {path}: {status} {answer}");
        answer
    }

    /// Pushes a busybox image to the registry and removes the local copy.
    pub(super) fn make_image(&self) {
        let mut files = tar::Builder::new(Vec::new());
        // Docker 20.10 gives a directory without an entry the mode 0600, which locks out every user but root.
        files.append_dir("bin", "/usr/bin").expect("added");
        files.append_path_with_name("/bin/busybox", "bin/busybox").expect("added");
        for name in ["sh", "cat", "dd", "env", "grep", "httpd", "id", "ls", "sleep", "touch", "wget"] {
            let mut link = tar::Header::new_gnu();
            link.set_entry_type(tar::EntryType::Symlink);
            link.set_size(0);
            files.append_link(&mut link, format!("bin/{name}"), "busybox").expect("added");
        }
        let files = files.into_inner().expect("whole");
        let kind = "Content-Type: application/x-tar\r\n";
        self.must("POST", "/images/create?fromSrc=-&repo=127.0.0.1:5000/test&tag=1", kind, &files);
        let account = format!("X-Registry-Auth: {}\r\n", URL_SAFE.encode(CREDENTIALS));
        self.must("POST", "/images/127.0.0.1:5000/test/push?tag=1", &account, b"");
        self.must("DELETE", &format!("/images/{IMAGE}"), "", b"");
    }

    /// The names and states of all containers.
    pub(super) fn containers(&self) -> Vec<String> {
        let answer = self.must("GET", "/containers/json?all=1", "", b"");
        let all: Value = serde_json::from_str(&answer).expect("JSON");
        let all = all.as_array().into_iter().flatten();
        all.map(|it| format!("{} {}", it["Names"][0].as_str().unwrap_or_default(), it["State"])).collect()
    }
}

pub(super) fn in_docker(
    image: &str,
    network: Network,
    change: impl FnOnce(&mut ContainerInfo, &mut DockerInfo),
) -> ContainerInfo {
    let mut docker = DockerInfo { image: image.into(), network: Some(network as i32), ..Default::default() };
    let mut container = ContainerInfo { r#type: container_info::Type::Docker as i32, ..Default::default() };
    change(&mut container, &mut docker);
    ContainerInfo { docker: Some(docker), ..container }
}

/// An executor that calls the HTTP API with a shell and `wget`, and finishes its task immediately.
const EXECUTOR: &str = r#"
call() { wget -q -O - --header 'Content-Type: application/json' --post-data "$1" http://$MESOS_AGENT_ENDPOINT/api/v1/executor; }
who="\"framework_id\":{\"value\":\"$MESOS_FRAMEWORK_ID\"},\"executor_id\":{\"value\":\"$MESOS_EXECUTOR_ID\"}"
call "{$who,\"type\":\"SUBSCRIBE\",\"subscribe\":{}}" > events &
until grep -q LAUNCH events; do sleep 0.1; done
status="\"task_id\":{\"value\":\"custom\"},\"source\":\"SOURCE_EXECUTOR\",\"uuid\":\"AAAAAAAAAAAAAAAAAAAAAA==\""
call "{$who,\"type\":\"UPDATE\",\"update\":{\"status\":{$status,\"state\":\"TASK_FINISHED\",\"message\":\"$COLOR\"}}}"
until grep -q ACKNOWLEDGED events; do sleep 0.1; done
"#;

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn tasks_run_in_docker_containers() {
    let test = "docker::tasks_run_in_docker_containers";
    let Some(directory) = enter(test) else { return };
    let engine = Engine::start(&directory);
    engine.make_image();
    let socket = format!("--docker_socket={}", engine.socket.display());
    let accounts = json!({ "auths": { "127.0.0.1:5000": { "username": "alice", "password": "secret" } } });
    let accounts = format!("--docker_config={accounts}");
    let dns = r#"--default_container_dns={"docker":[{"network_mode":"BRIDGE","dns":{"nameservers":["192.0.2.1"]}}]}"#;
    let flags = ["--containerizers=docker,mesos", &socket, &accounts, "--docker_remove_delay=0ns", dns];
    let (mut cluster, port) = cluster("docker", &flags);
    let framework = Framework::start(cluster.port);
    let read = |command: &[&str]| cluster.run(command).stdout;

    fs::write(directory.join("file"), "of the host\n").expect("written");
    let data = Volume {
        mode: volume::Mode::Ro as i32,
        container_path: "/data".into(),
        host_path: Some(directory.display().to_string()),
        ..Default::default()
    };
    let container = in_docker(IMAGE, Network::Bridge, |container, docker| {
        container.volumes = vec![data];
        container.hostname = Some("inside".into());
        docker.port_mappings =
            vec![PortMapping { host_port: PORT.into(), container_port: 80, protocol: None }];
        docker.parameters = vec![Parameter { key: "env".into(), value: "COLOR=green".into() }];
    });
    let script =
        "cat /data/file; touch /data/new || echo read-only; echo $COLOR $HOSTNAME; ls $MESOS_SANDBOX; id -u
        echo error >&2; echo served > index.html; exec httpd -f -p 80";
    framework.launch_with("serves", script, |task| {
        task.container = Some(container);
        task.resources.push(ports(PORT));
        let tcp = health_check::TcpCheckInfo { port: 80, protocol: None };
        task.health_check = Some(HealthCheck {
            r#type: Some(health_check::Type::Tcp as i32),
            tcp: Some(tcp),
            delay_seconds: Some(0.0),
            interval_seconds: Some(0.1),
            ..Default::default()
        });
        let command =
            CommandInfo { value: Some("exit $(cat /data/file | grep -c host)".into()), ..Default::default() };
        task.check = Some(CheckInfo {
            r#type: Some(check_info::Type::Command as i32),
            command: Some(check_info::Command { command }),
            delay_seconds: Some(0.0),
            interval_seconds: Some(0.1),
            ..Default::default()
        });
    });
    let status = framework.until("serves", "TASK_RUNNING");
    let inspected: Value = serde_json::from_slice(status.data()).expect("what `docker inspect` shows");
    assert_eq!(inspected[0]["State"]["Running"], true);
    assert_eq!(inspected[0]["HostConfig"]["Dns"][0], "192.0.2.1");
    eventually(SOON, "the pull is measured", || {
        get_json(port, "/metrics/snapshot")["containerizer/docker/image_pull_ms"].as_f64() > Some(0.0)
    });
    let info = &status.container_status.expect("a status").network_infos[0];
    assert!(info.ip_addresses[0].ip_address().starts_with("172.17."), "{info:?}");
    eventually(SOON, "it answers at the port of its host", || {
        get(PORT, "/index.html").is_some_and(|(_, body)| body == "served\n")
    });
    framework.until_it("serves", "has results of its checks", |status| {
        let command = status.check_status.and_then(|found| found.command);
        status.healthy() && command.and_then(|found| found.exit_code) == Some(1)
    });
    // The output passes through the engine and the shim, so it can arrive after the server answers.
    let seen = eventually_ok(SOON, "its output ends with the user ID 0", || {
        let seen = read(&["logs", "--stdout", "serves"]);
        if seen.ends_with("\n0\n") { Ok(seen) } else { Err(seen) }
    });
    let lines: Vec<_> = seen.lines().collect();
    assert_eq!(&lines[..3], ["of the host", "read-only", "green inside"], "{seen}");
    assert!(lines.contains(&"stdout"), "{seen}");
    eventually_ok(SOON, "its stderr is in the sandbox", || {
        let text = read(&["files", "serves:stderr"]);
        if text.contains("error\n") { Ok(()) } else { Err(text) }
    });
    eventually(SOON, "its memory and threads are counted", || {
        let usage = get_json(port, "/containers")[0]["statistics"].clone();
        usage["mem_rss_bytes"].as_u64() > Some(0) && usage["threads"].as_u64() > Some(0)
    });

    let plain = || Some(in_docker(IMAGE, Network::Host, |_, _| ()));
    framework.launch_in(plain(), "eats", "exec dd if=/dev/zero of=/dev/null bs=300M count=1");
    let ended = framework.until("eats", "TASK_FAILED");
    assert_eq!(ended.reason().as_str_name(), "REASON_CONTAINER_LIMITATION_MEMORY", "{ended:?}");
    framework.launch_in(plain(), "fails", "exit 3");
    assert_eq!(framework.until("fails", "TASK_FAILED").message(), "Container exited with status 3");
    let missing =
        in_docker("127.0.0.1:5000/none", Network::Host, |_, docker| docker.force_pull_image = Some(true));
    framework.launch_in(Some(missing), "no image", "true");
    let ended = framework.until("no image", "TASK_FAILED");
    assert_eq!(ended.reason().as_str_name(), "REASON_CONTAINER_LAUNCH_FAILED", "{ended:?}");
    let closed = in_docker(IMAGE, Network::Bridge, |_, docker| {
        docker.port_mappings = vec![PortMapping { host_port: 22, container_port: 80, protocol: None }];
    });
    framework.launch_in(Some(closed), "closed", "true");
    assert!(framework.until("closed", "TASK_FAILED").message().contains("`ports` resource"));

    framework.launch_with("custom", "", |task| {
        let color = mesos_api::v1::environment::Variable {
            name: "COLOR".into(),
            value: Some("blue".into()),
            ..Default::default()
        };
        let environment = Some(mesos_api::v1::Environment { variables: vec![color] });
        task.command = None;
        task.executor = Some(ExecutorInfo {
            executor_id: "shell".into(),
            command: Some(CommandInfo {
                value: Some(format!("cd $MESOS_SANDBOX; {EXECUTOR}")),
                environment,
                ..Default::default()
            }),
            container: plain(),
            ..Default::default()
        });
    });
    assert_eq!(framework.until("custom", "TASK_FINISHED").message(), "blue");

    survive_a_killed_agent(&mut cluster, port, &flags, &framework, &engine, plain);
    framework.kill("serves");
    framework.until("serves", "TASK_KILLED");
    eventually(SOON, "all containers are removed", || engine.containers().is_empty());
    die_with_the_supervisor(&mut cluster, &framework, plain());
    drop((framework, cluster));
    write_to_a_persistent_volume(&directory.join("marathon"), &[flags[0], &socket]);
}

/// The engine, not the supervisor, is the parent of the task's process.
fn die_with_the_supervisor(cluster: &mut Cluster, framework: &Framework, container: Option<ContainerInfo>) {
    let sleep = unique_sleep();
    framework.launch_in(container.clone(), "unowned", &format!("exec {sleep}"));
    framework.launch_with("of-an-executor", "", |task| {
        let command = Some(CommandInfo { value: Some(format!("exec {sleep}")), ..Default::default() });
        task.command = None;
        task.executor =
            Some(ExecutorInfo { executor_id: "sleeps".into(), command, container, ..Default::default() });
    });
    eventually(SOON, "both run", || sleepers(&sleep).len() == 2);
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    kill_supervisor(cluster);
    eventually(SOON, "they are killed although no agent runs", || sleepers(&sleep).is_empty());
}

/// Marathon's recipe for a database: a relative `hostPath` names the persistent volume.
fn write_to_a_persistent_volume(directory: &Path, flags: &[&str]) {
    let (port, services) = (free_port(), free_port());
    fs::create_dir(directory).expect("created");
    let _master = Daemon::start(
        master_command(port, directory).args(["--services", &format!("--services_port={services}")]),
    );
    let mut agent = Daemon::start(agent_command(port, directory).args(flags).arg("--isolation=posix/cpu"));
    let mapped = |from: &str, to: &str| json!({ "hostPath": from, "containerPath": to, "mode": "RW" });
    let app = json!({ "id": "/db", "cmd": "touch /a/1 /b/2 /c/data/3; exec sleep 1000", "cpus": 0.1, "mem": 32,
        "taskKillGracePeriodSeconds": 0,
        "container": { "type": "DOCKER", "docker": { "image": IMAGE }, "volumes": [
            { "containerPath": "data", "mode": "RW", "persistent": { "size": 10 } },
            mapped("data", "/a"), mapped("./data/sub/", "/b"), mapped(".", "/c")] } });
    eventually_is(SOON, "the app is created", Some(201), || {
        post(services, "/v2/apps", &[("Content-Type", "application/json")], app.to_string().as_bytes())
            .map(|it| it.0)
    });
    eventually(SOON, "the files are in the volume", || {
        let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path());
        let mut volumes = entries(directory.join("agent/volumes/roles")).flat_map(entries);
        volumes.any(|volume| ["1", "sub/2", "3"].iter().all(|file| volume.join(file).exists()))
    });
    agent.signal("-USR1");
    agent.wait(SOON);
}

pub(super) fn ports(port: u16) -> Resource {
    let range = Range { begin: port.into(), end: port.into() };
    Resource {
        name: "ports".into(),
        r#type: value::Type::Ranges as i32,
        ranges: Some(Ranges { range: vec![range] }),
        ..Default::default()
    }
}

/// Containers keep running while the agent is down. The next agent stops those that have lost their
/// shim.
fn survive_a_killed_agent(
    cluster: &mut Cluster,
    port: u16,
    flags: &[&str],
    framework: &Framework,
    engine: &Engine,
    plain: impl Fn() -> Option<ContainerInfo>,
) {
    let change = |task: &mut TaskInfo| {
        task.container = plain();
        task.resources[0].scalar = Some(Scalar { value: 0.2 });
    };
    framework.launch_with("orphan", "exec sleep 1000", change);
    let status = framework.until("orphan", "TASK_RUNNING");
    let shim = status.container_status.and_then(|it| it.executor_pid).expect("its pid");
    eventually(SOON, "the others are removed", || engine.containers().len() == 2);
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    run("kill", &["-KILL", &shim.to_string()]);
    let root = format!("--cgroups_root={}", root_of("docker"));
    let mut again = agent_command_at(port, cluster.port, cluster.dir.path());
    cluster.agents[0] = Daemon::start(again.args(flags).arg(&root));
    framework.until("orphan", "TASK_FAILED");
    eventually(SOON, "the orphan is removed", || engine.containers().len() == 1);
    assert_eq!(get(PORT, "/index.html").map(|(_, body)| body).as_deref(), Some("served\n"));
    assert_eq!(framework.states("serves").last().map(String::as_str), Some("TASK_RUNNING"));
}
