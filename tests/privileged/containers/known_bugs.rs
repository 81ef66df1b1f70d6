//! Bugs that Apache Mesos, runc or containerd have fixed, and that this containerizer had as well.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;

use mesos_api::v1::command_info::Uri;
use mesos_checkpoint::remove_tree;
use mesos_testkit::framework::task;
use mesos_testkit::{
    Cluster, Daemon, SOON, after, agent_command, eventually, eventually_is, free_port, master_command, post,
    shared_dir,
};
use serde_json::{Value, json};

use super::{Framework, TestImage, cluster_with, described, groups, remove_roots, until_end};

#[track_caller]
fn sh(script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).status().expect("sh runs").success(), "{script}");
}

fn image() -> Value {
    json!({ "image": { "type": "DOCKER", "docker": { "name": "test:1" } } })
}

fn files_named(name: &str, directory: PathBuf) -> Vec<PathBuf> {
    let found = Command::new("find").arg(directory).args(["-name", name]).output().expect("find runs");
    String::from_utf8_lossy(&found.stdout).lines().map(PathBuf::from).collect()
}

/// Runs `check` against an agent with the default isolation, the image `test:1`, and the host's root directory as file
/// descriptor 9.
fn with_agent(test: &str, check: impl FnOnce(&Cluster, &Framework)) {
    let images = shared_dir();
    let mut image = TestImage::default();
    // Neither variable may take effect. See MESOS-7027.
    image.config["config"]["Env"] = json!(["HOME=", "LIBPROCESS_IP=192.0.2.1"]);
    image.save(&images.path().join("test:1.tar"));
    let (cluster, _) = cluster_with(test, &|agent| {
        agent.args(["--isolation=auto", &format!("--docker_registry={}", images.path().display())]);
        *agent = after("exec 9</", agent);
    });
    check(&cluster, &Framework::start(cluster.port));
    eventually(SOON, "no cgroup is left", || groups(test).is_empty());
    remove_roots(test);
}

/// MESOS-7770
#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_sandbox_path_in_an_image_leads_to_the_persistent_volume_at_that_path() {
    let (directory, port, services) = (shared_dir(), free_port(), free_port());
    let directory = directory.path();
    TestImage::default().save(&directory.join("test:1.tar"));
    let _master = Daemon::start(
        master_command(port, directory).args(["--services", &format!("--services_port={services}")]),
    );
    let flags = [
        "--isolation=filesystem/linux,docker/runtime",
        &format!("--docker_registry={}", directory.display()),
    ];
    let mut agent = Daemon::start(agent_command(port, directory).args(flags));
    let script = "touch /db/row; sleep 1000";
    let app = json!({ "id": "/app", "cmd": script, "cpus": 0.1, "mem": 32,
        "container": { "type": "MESOS", "docker": { "image": "test:1" }, "volumes": [
            { "containerPath": "data", "mode": "RW", "persistent": { "size": 10 } },
            { "containerPath": "/db", "mode": "RW", "hostPath": "data" }] } });
    eventually_is(SOON, "the app is accepted", Some(201), || {
        post(services, "/v2/apps", &[("Content-Type", "application/json")], app.to_string().as_bytes())
            .map(|it| it.0)
    });
    eventually_is(SOON, "the volume has the file", 1, || {
        files_named("row", directory.join("agent/volumes")).len()
    });
    agent.signal("-USR1");
    agent.wait(SOON);
}

/// Like CVE-2021-25741 of Kubernetes. The renamed directory stands for a foreign one that reuses the inode number.
#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_subpath_that_becomes_a_symlink_during_the_fetch_is_refused() {
    let (directory, port, services) = (shared_dir(), free_port(), free_port());
    let directory = directory.path();
    let _master = Daemon::start(
        master_command(port, directory).args(["--services", &format!("--services_port={services}")]),
    );
    let mut agent = Daemon::start(agent_command(port, directory).arg("--isolation=filesystem/linux"));
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    server.set_nonblocking(true).expect("a socket");
    let app = json!({ "id": "/shop/app", "cmd": "sleep 1000", "cpus": 0.1, "mem": 32,
        "container": { "type": "MESOS" },
        "fetch": [{ "uri": format!("http://{}/file", server.local_addr().expect("an address")) }],
        "extensions": { "volumes": { "v": { "name": "data", "size": 10, "subpath": "sub" } } } });
    let headers = [("Content-Type", "application/json"), ("Mesos-Extensions", "1")];
    eventually_is(SOON, "the app is created", Some(201), || {
        post(services, "/v2/apps", &headers, app.to_string().as_bytes()).map(|it| it.0)
    });
    let mut fetcher = None;
    eventually(SOON, "the fetcher connects", || {
        fetcher = server.accept().ok();
        fetcher.is_some()
    });
    let (mut fetcher, _) = fetcher.expect("a connection");
    assert!(BufReader::new(&fetcher).lines().any(|line| line.expect("a header").is_empty()));
    let subpath = files_named("sub", directory.join("agent/volumes")).remove(0);
    sh(&format!("mv '{0}' {1}/foreign; ln -s {1}/foreign '{0}'", subpath.display(), directory.display()));
    fetcher.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx").expect("a response");
    eventually(SOON, "the launch fails", || {
        let logs = files_named("stderr", directory.join("agent/slaves"));
        logs.iter().any(|it| fs::read_to_string(it).is_ok_and(|it| it.contains("was replaced")))
    });
    agent.signal("-USR1");
    agent.wait(SOON);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_mirror_keeps_the_owners_of_symlinks_and_leaves_the_host_unchanged() {
    with_agent("mirror", |_, framework| {
        let directory = shared_dir();
        let host = directory.path().display();
        sh(&format!("ln -s /etc {host}/link; chown -h 1234 {host}/link"));
        let script = format!("test -d {host}/new && test $(stat -c %u {host}/link) = 1234");
        let volume = json!({ "mode": "RW", "host_path": "a", "container_path": format!("{host}/new") });
        let environment = json!({ "variables": [{ "name": "MESOS_PORTABLE_MOUNTS", "value": "1" }] });
        framework.launch_with("task", &script, |task| {
            task.container = described(json!({ "volumes": [volume] }));
            task.command.as_mut().expect("a command").environment =
                Some(mesos_api::json::from_value(&environment).expect("an environment"));
        });
        framework.until("task", "TASK_FINISHED");
        assert!(!directory.path().join("new").exists());
    });
}

/// MESOS-5196, MESOS-7366, MESOS-8830
#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn removing_a_sandbox_spares_a_bind_mount_and_removes_everything_else() {
    let directory = shared_dir();
    let host = directory.path().display();
    sh(&format!("cd {host}; mkdir -p data/kept sandbox/a sandbox/m sandbox/z; mount --bind data sandbox/m"));
    let removed = remove_tree(format!("{host}/sandbox"));
    sh(&format!("umount --lazy {host}/sandbox/m"));
    assert_eq!(removed.map_err(|it| it.kind()), Err(std::io::ErrorKind::ResourceBusy));
    assert!(directory.path().join("data/kept").exists());
    assert_eq!(fs::read_dir(format!("{host}/sandbox")).expect("a directory").count(), 1);
}

/// MESOS-7830, MESOS-9332, and runc's tests of mount order and mount flags.
#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_non_root_task_in_an_image_gets_its_volumes_alone_and_in_a_group() {
    with_agent("non-root-volumes", |_, framework| {
        let directory = shared_dir();
        let host = directory.path().display();
        sh(&format!("mount -t tmpfs -o nosymfollow none {host}; touch {host}/file; ln -s file {host}/link"));
        let volumes = json!([{ "mode": "RO", "host_path": directory.path(), "container_path": "/outer/inner" },
            { "mode": "RW", "host_path": "a", "container_path": "/outer" },
            { "mode": "RW", "host_path": "b", "container_path": "/etc/../other" }]);
        let script =
            "touch /outer/new /other/new && cat /outer/inner/file && ! cat /outer/inner/link && ls /dev/fd/";
        let [alone, grouped] = ["alone", "grouped"].map(|id| {
            let mut task = task(id, script);
            task.container = described(json!({ "mesos": image(), "volumes": volumes }));
            task.command.as_mut().expect("a command").user = Some("nobody".into());
            task
        });
        framework.launch_with("alone", script, |task| *task = alone);
        framework.launch_group(vec![grouped]);
        framework.until("alone", "TASK_FINISHED");
        framework.until("grouped", "TASK_FINISHED");
        sh(&format!("umount --lazy {host}"));
    });
}

/// CVE-2024-21626, and the tests of runc and containerd for `exec` and for frozen cgroups.
#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn exec_has_the_rlimits_of_its_task_and_returns_despite_a_background_process() {
    let test = "exec-rlimits";
    with_agent(test, |cluster, framework| {
        let limits = json!({ "rlimits": [{ "type": "RLMT_NOFILE", "soft": 77, "hard": 99 }] });
        let container = described(json!({ "mesos": image(), "rlimit_info": limits }));
        framework.launch_in(container, "task", "ls /proc/self/fd/9/; test $HOME && echo end; sleep 1000");
        framework.until("task", "TASK_RUNNING");
        assert_eq!(until_end(cluster, "task"), "end\n");
        let exec = |script: &str| cluster.run(&["exec", "-i=false", "task", "--", "sh", "-c", script]);
        assert_eq!(exec("(sleep 60; echo late) & ulimit -n").stdout, "77\n");
        // MESOS-8654
        assert!(exec("cat /proc/mounts").stdout.contains(" /proc/sys proc ro,nosuid,nodev,noexec"));
        assert!(exec(&"x".repeat(100_000)).stderr.contains("longer than 64 KiB"));
        // Only the freezer of cgroups v1 holds back SIGKILL.
        for group in groups(test).iter().filter(|it| it.contains("/freezer/")) {
            let mut process = Daemon::start(Command::new("sleep").arg("1000"));
            sh(&format!(
                "cd {group}; mkdir a; echo {} > a/cgroup.procs; echo FROZEN > a/freezer.state",
                process.pid()
            ));
            framework.kill("task");
            assert!(!process.wait(SOON).success());
        }
        framework.kill("task");
        framework.until("task", "TASK_KILLED");
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn another_user_does_not_inherit_the_session_keyring_of_the_agent() {
    use nix::libc::{KEYCTL_JOIN_SESSION_KEYRING, SYS_keyctl};
    // SAFETY: the name is NUL-terminated. The keyring applies to this thread and its children.
    let keyring =
        unsafe { nix::libc::syscall(SYS_keyctl, KEYCTL_JOIN_SESSION_KEYRING, c"mesos-test".as_ptr()) };
    assert!(keyring > 0);
    let (cluster, _) = super::cluster("keyring", &[]);
    let framework = Framework::start(cluster.port);
    framework.launch_with("task", "cat /proc/keys && echo end", |task| {
        task.command.as_mut().expect("a command").user = Some("nobody".into());
    });
    assert!(!until_end(&cluster, "task").contains("mesos-test"));
}

/// MESOS-7474, MESOS-9172
#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_file_that_is_deleted_from_the_fetcher_cache_is_fetched_again() {
    with_agent("fetcher-cache", |cluster, framework| {
        let host = cluster.dir.path().display();
        sh(&format!("cd {host}; chmod 755 .; echo text > file; chmod 444 file"));
        let fetch = |id: &str| {
            framework.launch_with(id, "test -s file", |task| {
                let uri = Uri { value: format!("{host}/file"), cache: Some(true), ..Uri::default() };
                let command = task.command.as_mut().expect("a command");
                (command.uris, command.user) = (vec![uri; 2], Some("nobody".into()));
            });
            framework.until(id, "TASK_FINISHED");
        };
        fetch("first");
        fs::remove_file(&files_named("c1-file", cluster.dir.path().join("agent"))[0]).expect("removed");
        fetch("second");
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn the_users_of_two_images_can_write_to_the_volume_of_their_group() {
    let (test, images) = ("users_of_two_images", shared_dir());
    let source = json!({ "type": "SANDBOX_PATH", "sandbox_path": { "type": "PARENT", "path": "common" } });
    let members = ["71", "72"].map(|user| {
        let image = TestImage { config: json!({ "config": { "User": user } }), ..TestImage::default() };
        image.save(&images.path().join(format!("user:{user}.tar")));
        let mut member = task(user, &format!("touch /db/row{user} && echo end; sleep 1000"));
        member.container = described(json!({
            "mesos": { "image": { "type": "DOCKER", "docker": { "name": format!("user:{user}") } } },
            "volumes": [{ "mode": "RW", "container_path": "/db", "source": source }],
        }));
        member
    });
    let registry = format!("--docker_registry={}", images.path().display());
    let (cluster, _) = cluster_with(test, &|agent| {
        _ = agent.args(["--isolation=filesystem/linux,docker/runtime", &registry])
    });
    let framework = Framework::start(cluster.port);
    framework.launch_group(members.into());
    for user in ["71", "72"] {
        assert_eq!(until_end(&cluster, user), "end\n");
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn an_imposed_user_can_write_to_the_volume_of_an_image() {
    let (directory, port, services) = (shared_dir(), free_port(), free_port());
    let directory = directory.path();
    let image =
        TestImage { config: json!({ "config": { "Volumes": { "/db": {} } } }), ..TestImage::default() };
    image.save(&directory.join("test:1.tar"));
    // With ACLs, an app runs as a user of the host, as it does in a team.
    let acls = r#"--acls={"run_tasks": [{"principals": {"type": "ANY"}, "users": {"type": "ANY"}}]}"#;
    let _master = Daemon::start(master_command(port, directory).args([
        "--services",
        &format!("--services_port={services}"),
        acls,
    ]));
    let flags = [
        "--isolation=filesystem/linux,docker/runtime",
        &format!("--docker_registry={}", directory.display()),
    ];
    let mut agent = Daemon::start(agent_command(port, directory).args(flags));
    let app = json!({ "id": "/app", "cmd": "touch /db/row && touch $MESOS_SANDBOX/saved; sleep 1000", "user": "nobody",
        "cpus": 0.1, "mem": 32, "container": { "type": "MESOS", "docker": { "image": "test:1" } } });
    let headers = [("Content-Type", "application/json")];
    eventually_is(SOON, "the app is accepted", Some(201), || {
        post(services, "/v2/apps", &headers, app.to_string().as_bytes()).map(|it| it.0)
    });
    eventually_is(SOON, "the file is saved", false, || {
        files_named("saved", directory.join("agent/slaves")).is_empty()
    });
    agent.signal("-USR1");
    agent.wait(SOON);
}
