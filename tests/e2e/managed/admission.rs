//! A hostile member tries the fields of tasks, apps and jobs that name a path, a user, a program or an address.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use mesos_testkit::{Cluster, Daemon, Person, SOON, eventually, eventually_some};
use serde_json::{Value, json};

const MARKER: &str = "confidential";

fn merge(mut base: Value, fields: &Value) -> Value {
    base.as_object_mut().expect("an object").extend(fields.as_object().expect("an object").clone());
    base
}

fn task(fields: &Value) -> Value {
    let scalar = |name: &str, value: f64| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let mut task = json!({"name": "t", "resources": [scalar("cpus", 0.1), scalar("mem", 128.0)]});
    if fields["executor"].is_null() {
        task["command"] = json!({"value": "true"});
    }
    merge(task, fields)
}

fn as_task(fields: &Value) -> String {
    format!("--task={}", task(fields))
}

fn as_group(fields: &Value) -> String {
    format!("--task-group={}", json!({"tasks": [task(fields)]}))
}

fn host_volume(path: &Path) -> Value {
    json!({"type": "MESOS", "volumes": [{"mode": "RO", "container_path": "v", "host_path": path}]})
}

fn directory(cluster: &Cluster, name: &str, mode: u32) -> PathBuf {
    let path = cluster.dir.path().join(name);
    fs::create_dir(&path).expect("a directory");
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("its mode");
    path
}

/// Waits until a task has written a whole line to `path`.
fn line_in(path: &Path) -> String {
    eventually_some(SOON, "the task reports", || {
        Some(fs::read_to_string(path).ok()?.strip_suffix('\n')?.to_owned())
    })
}

#[track_caller]
fn assert_fails(person: &Person, task: &str, reason: &str) {
    let (code, output) = person.run(&["execute", task]).into_combined();
    assert!(code != Some(0) && output.contains(reason), "{task}: expected `{reason}` in: {output}");
}

#[test]
fn a_member_gets_no_other_user_and_no_privilege() {
    let cluster = Cluster::builder().agent_flags(&["--switch_user=false"]).start();
    cluster.add_team("eng");
    let mallory = cluster.add_person("mallory", "eng", "member");

    let fetches = |uri: &str| json!({"value": "true", "uris": [{"value": uri}]});
    let as_root = json!({"value": "true", "user": "root"});
    let linux = |info: Value| json!({"container": {"type": "MESOS", "linux_info": info}});
    let executor = |fields: Value| json!({"executor": merge(json!({"executor_id": {"value": "e"}, "command": {"value": "true"}}), &fields)});
    let volume = json!({"container": host_volume("/etc".as_ref())});
    for (fields, reason) in [
        (json!({"command": as_root}), "user `root`"),
        (json!({"command": {"value": "true", "user": ""}}), "user ``"),
        (json!({"health_check": {"type": "COMMAND", "command": as_root}}), "user `root`"),
        (json!({"check": {"type": "COMMAND", "command": {"command": fetches("/etc/a")}}}), "file-uri=/etc/a"),
        (json!({"command": fetches("file:///etc/a")}), "file-uri=/etc/a"),
        (json!({"command": fetches("hdfs://store/a")}), "uri-scheme=hdfs"),
        (json!({"command": fetches("FILE:///etc/a")}), "uri-scheme=FILE"),
        (json!({"command": fetches("gopher://127.0.0.1:25/a")}), "uri-scheme=gopher"),
        (
            json!({"health_check": {"type": "HTTP", "http": {"port": 80, "path": "@10.0.0.1/"}}}),
            "must start with '/'",
        ),
        (
            json!({"check": {"type": "HTTP", "http": {"port": 80, "path": "@10.0.0.1/"}}}),
            "must start with '/'",
        ),
        (executor(json!({"command": as_root})), "user `root`"),
        (executor(volume.clone()), "host-path=/etc"),
        (json!({"container": host_volume("/dev/sda".as_ref())}), "device=/dev/sda"),
        (linux(json!({"share_pid_namespace": true})), "host-namespace=pid"),
        (linux(json!({"effective_capabilities": {"capabilities": ["SETUID"]}})), "capability=SETUID"),
        (json!({"container": {"type": "DOCKER", "docker": {"image": "i"}}}), "`docker`"),
        // This task is admitted, but it would run as the agent's user.
        (json!({}), "requires root and --switch_user"),
    ] {
        assert_fails(&mallory, &as_task(&fields), reason);
    }
    assert_fails(&mallory, &as_group(&volume), "host-path=/etc");

    let app =
        |fields: Value| ("/v2/apps", merge(json!({"id": "/eng/a", "cmd": "true", "instances": 0}), &fields));
    let post = |(path, body): &(&str, Value)| {
        cluster.request(cluster.services_port, "POST", path, Some(&mallory.token), &body.to_string())
    };
    let (uris, volumes) = (
        json!([{"uri": "file:///etc/a"}]),
        json!([{"containerPath": "/mnt", "hostPath": "/etc", "mode": "RO"}]),
    );
    let with_volume = app(json!({"container": {"type": "MESOS", "volumes": volumes}}));
    eventually(SOON, "the scheduler serves", || {
        cluster.request(cluster.services_port, "GET", "/v2/apps", Some(&mallory.token), "").0 == 200
    });
    for (request, reason) in [
        (app(json!({"user": "root"})), "root"),
        (app(json!({"fetch": uris, "executor": "/bin/true"})), "file-uri=/etc/a"),
        (with_volume.clone(), "host-path=/etc"),
        (app(json!({"container": {"type": "DOCKER", "docker": {"image": "i"}}})), "`docker`"),
        (
            app(json!({"container": {"type": "MESOS", "linuxInfo": {"ipcInfo": {"mode": "SHARE_PARENT"}}}})),
            "host-namespace=ipc",
        ),
    ] {
        let (status, body) = post(&request);
        assert!(status == 403 && body.contains(reason), "{}: {status} {body}", request.1);
    }
    // The scheduler would send these checks from a master's machine.
    for protocol in ["HTTP", "HTTPS", "TCP"] {
        let (status, body) =
            post(&app(json!({"healthChecks": [{"protocol": protocol, "port": cluster.port}]})));
        assert_eq!(status, 422, "{protocol}: {body}");
    }
    cluster.admin().ok(&["admin", "teams", "allow", "eng", "host-path=/etc"]);
    assert_eq!(post(&with_volume).0, 201);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_member_reads_no_marker_of_root_or_of_another_team() {
    let cluster = Cluster::start();
    let [mallory, bob] = [("mallory", "eng"), ("bob", "ops")].map(|(name, team)| {
        cluster.add_team(team);
        cluster.add_person(name, team, "member")
    });
    let out = directory(&cluster, "out", 0o777);
    let of_root = directory(&cluster, "root", 0o700).join("marker");
    fs::write(&of_root, MARKER).unwrap();
    let volumes = json!([{"containerPath": "data", "mode": "RW", "persistent": {"size": 8}}]);
    let command =
        format!("echo $M > marker && cp marker data && pwd > {}/victim && sleep 600", out.display());
    let victim = json!({"id": "/ops/db", "cmd": command, "cpus": 0.1, "mem": 128, "env": {"M": MARKER}, "container": {"type": "MESOS", "volumes": volumes}});
    eventually(SOON, "the app is created", || {
        cluster.request(cluster.services_port, "POST", "/v2/apps", Some(&bob.token), &victim.to_string()).0
            == 201
    });
    let in_sandbox = Path::new(&line_in(&out.join("victim"))).join("marker");
    let volume =
        fs::read_dir(cluster.dir.path().join("agent/volumes/roles/ops")).unwrap().next().unwrap().unwrap();
    let markers = [of_root, in_sandbox, volume.path().join("marker")];

    // The brackets keep the search from finding its own command.
    let search = format!(
        "grep -rlsa -D skip -e 'confidentia[l]' -e 'PRIVATE KE[Y]' {} /proc/*/environ {}; id -u",
        cluster.dir.path().display(),
        markers.each_ref().map(|it| it.display().to_string()).join(" ")
    );
    for (name, launch) in [("task", as_task as fn(&Value) -> String), ("group", as_group)] {
        let command = format!("({search}) > {}/{name}", out.display());
        mallory.ok(&["execute", &launch(&json!({"command": {"value": command}}))]);
        let found = line_in(&out.join(name));
        assert!(found.parse::<u32>().is_ok_and(|uid| uid >= 1_900_000_000), "{found}");
    }

    // A privilege does not override file permissions.
    for privilege in ["host-path=/", "file-uri=/"] {
        cluster.admin().ok(&["admin", "teams", "allow", "eng", privilege, "--yes"]);
    }
    for marker in &markers {
        assert_fails(&mallory, &as_task(&json!({"container": host_volume(marker)})), "may not reach");
        let command = json!({"value": "true", "uris": [{"value": marker, "cache": true}]});
        assert_fails(&mallory, &as_task(&json!({"command": command})), "fetching its URIs failed");
    }
    let command = json!({"value": "cmp task v/task", "uris": [{"value": out.join("task"), "cache": true}]});
    mallory.ok(&["execute", &as_group(&json!({"command": command, "container": host_volume(&out)}))]);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn fetchers_checks_and_nested_containers_stay_confined() {
    let hadoop = tempfile::tempdir().unwrap();
    fs::set_permissions(hadoop.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let home = format!("--hadoop_home={}", hadoop.path().display());
    let cluster = Cluster::builder().agent_flags(&[&home, "--executor_registration_timeout=10mins"]).start();
    cluster.add_team("eng");
    cluster.admin().ok(&["admin", "teams", "allow", "eng", "uri-scheme=hdfs"]);
    let mallory = cluster.add_person("mallory", "eng", "member");
    let out = directory(&cluster, "out", 0o777);

    let host = fs::read_link("/proc/self/ns/pid").unwrap();
    let look = format!(
        "test $(readlink /proc/self/ns/pid) != '{}' && id -u && grep NoNewPrivs /proc/self/status && cat /proc/self/cgroup",
        host.display()
    );
    let client = hadoop.path().join("bin/hadoop");
    fs::create_dir(hadoop.path().join("bin")).unwrap();
    fs::write(&client, format!("#!/bin/sh\n(test -z \"$BASH_ENV\" && {look}) > \"$4\"\n")).unwrap();
    fs::set_permissions(&client, fs::Permissions::from_mode(0o755)).unwrap();
    let compare = format!(
        "({look}) > task && diff task fetcher && timeout 60 sh -c 'until cmp -s task check; do sleep 0.1; done'"
    );
    let fields = json!({
        "command": {"value": compare, "uris": [{"value": "hdfs://store/fetcher"}], "environment": {"variables": [{"name": "BASH_ENV", "value": "evil"}]}},
        "check": {"type": "COMMAND", "delay_seconds": 0, "command": {"command": {"value": format!("({look}) > check")}}},
    });
    mallory.ok(&["execute", &as_task(&fields)]);
    mallory.ok(&["execute", &as_group(&fields)]);

    let report = format!(
        "echo $(basename $PWD) $MESOS_EXECUTOR_AUTHENTICATION_TOKEN > {}/token; sleep 600",
        out.display()
    );
    let executor = json!({"executor": {"executor_id": {"value": "e"}, "command": {"value": report}}});
    let _framework =
        Daemon::start(mallory.command().args(["execute", &as_task(&executor)]).stderr(Stdio::null()));
    let reported = line_in(&out.join("token"));
    let (own, token) = reported.split_once(' ').unwrap();
    for (fields, expected) in [
        (json!({"container_id": {"value": own}}), 403),
        (json!({"command": {"value": "true", "user": "root"}}), 403),
        (json!({"command": {"value": "true", "uris": [{"value": "/etc/passwd"}]}}), 403),
        (json!({"container": host_volume("/etc".as_ref())}), 403),
        (json!({}), 200),
    ] {
        let nested =
            json!({"container_id": {"value": "n", "parent": {"value": own}}, "command": {"value": "true"}});
        let call = json!({"type": "LAUNCH_CONTAINER", "launch_container": merge(nested, &fields)});
        let (status, body) =
            cluster.request(cluster.agent_port, "POST", "/api/v1", Some(token), &call.to_string());
        assert_eq!(status, expected, "{fields}: {body}");
    }
}

/// Serves HTTP on loopback until the tests exit. `respond` maps a path to a status line and headers.
fn serve(respond: impl Fn(&str) -> String + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("its address").port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let response = respond(head.split(' ').nth(1).unwrap_or_default());
            let _ = write!(stream, "HTTP/1.1 {response}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        }
    });
    port
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn uris_and_registries_lead_to_no_file_or_identity_of_the_host() {
    let cluster = Cluster::start();
    cluster.add_team("eng");
    let mallory = cluster.add_person("mallory", "eng", "member");
    let marker = directory(&cluster, "open", 0o755).join("marker");
    fs::write(&marker, MARKER).unwrap();
    let (first, (seen, sightings)) = (format!("first-{}", cluster.agent_port), std::sync::mpsc::channel());
    let (in_sandbox, on_host) = (format!("cwd/{first}"), marker.display().to_string());
    let port = serve(move |path| match path {
        "/look" => {
            // The fetcher's working directory has the first download. It has its own PID namespace.
            let pids = |process: &Path| fs::read_link(process.join("ns/pid")).ok();
            let processes = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
            for fetcher in processes
                .filter(|it| it.join(&in_sandbox).exists() && pids(it) != pids(Path::new("/proc/self")))
            {
                seen.send(fetcher.join(format!("root{on_host}")).exists()).unwrap();
            }
            "200 OK".to_owned()
        }
        "/redirect" => format!("302 Found\r\nLocation: file://{on_host}"),
        _ if path.starts_with("/first-") => "200 OK".to_owned(),
        _ => "404 Not Found".to_owned(),
    });
    let fetches = |uris: Value| as_task(&json!({"command": {"value": "true", "uris": uris}}));
    let url = |path: &str| format!("http://localhost:{port}/{path}");
    mallory
        .ok(&["execute", &fetches(json!([{"value": url(&first), "cache": true}, {"value": url("look")}]))]);
    assert_eq!(sightings.try_iter().collect::<Vec<_>>(), [false], "whether the fetcher sees the host");

    // The agent serves plaintext to its own machine.
    for uri in [url("redirect"), format!("http://127.0.0.1:{}/state", cluster.agent_port)] {
        assert_fails(&mallory, &fetches(json!([{"value": uri}])), "fetching its URIs failed");
    }
    for image in [
        format!("localhost:{port}/i"),
        format!("localhost:{}/../state?", cluster.agent_port),
        format!("file://{}", marker.display()),
    ] {
        let container =
            json!({"type": "MESOS", "mesos": {"image": {"type": "DOCKER", "docker": {"name": image}}}});
        assert_fails(&mallory, &as_task(&json!({"container": container})), &image);
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn standalone_containers_are_a_privilege_and_pass_admission() {
    let cluster = Cluster::start();
    cluster.add_team("eng");
    let mallory = cluster.add_person("mallory", "eng", "member");
    let out = directory(&cluster, "out", 0o777).join("uid");
    let get = |path: &str| cluster.request(cluster.port, "GET", path, Some(&mallory.token), "");
    let field = |path: &str, pointer: &str| {
        let body: Value = serde_json::from_str(&get(path).1).unwrap();
        body.pointer(pointer).unwrap().as_str().unwrap().to_owned()
    };
    let path = format!("/relay/agents/{}/standalone/token?team=eng", field("/slaves", "/slaves/0/id"));
    let (status, body) = get(&path);
    assert!(status == 403 && body.contains("`standalone`"), "{status} {body}");
    cluster.admin().ok(&["admin", "teams", "allow", "eng", "standalone"]);

    let command = json!({"value": format!("id -u > {}; sleep 600", out.display())});
    let plain = json!({"container_id": {"value": "eng_a"}, "command": command, "resources": task(&json!({}))["resources"]});
    let secret = json!({"name": "S", "type": "SECRET", "secret": {"type": "REFERENCE", "reference": {"name": "ops/s"}}});
    for (kind, fields, expected) in [
        ("LAUNCH_CONTAINER", json!({"container_id": {"value": "ops_a"}}), 403),
        ("LAUNCH_CONTAINER", json!({"container_id": {"value": "eng_a", "parent": {"value": "p"}}}), 403),
        ("LAUNCH_CONTAINER", json!({"command": {"value": "true", "user": "root"}}), 403),
        (
            "LAUNCH_CONTAINER",
            json!({"command": {"value": "true", "environment": {"variables": [secret]}}}),
            403,
        ),
        ("LAUNCH_CONTAINER", json!({"container": host_volume("/etc".as_ref())}), 403),
        (
            "LAUNCH_CONTAINER",
            json!({"resources": [{"name": "disk", "type": "SCALAR", "scalar": {"value": 1}}]}),
            403,
        ),
        ("LAUNCH_NESTED_CONTAINER_SESSION", json!({}), 403),
        ("GET_CONTAINERS", json!({}), 403),
        ("KILL_CONTAINER", json!({"container_id": {"value": "ops_a"}}), 403),
        ("LAUNCH_CONTAINER", json!({}), 200),
        ("KILL_CONTAINER", json!({}), 200),
        ("WAIT_CONTAINER", json!({}), 200),
    ] {
        let call = json!({"type": kind, kind.to_lowercase(): merge(plain.clone(), &fields)}).to_string();
        let (status, body) =
            cluster.request(cluster.agent_port, "POST", "/api/v1", Some(&field(&path, "/token")), &call);
        assert_eq!(status, expected, "{call}: {body}");
        if status == 200 {
            assert!(line_in(&out).parse::<u32>().unwrap() >= 1_900_000_000);
        }
    }
}
