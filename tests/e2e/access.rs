//! Default access control: daemons reject cross-site requests, and `mesos local` rejects other users. The
//! test with a remote host is in `tests/failover`.

use std::os::unix::process::CommandExt;
use std::process::Command;

use mesos_testkit::{Local, SOON, eventually, free_port, get, get_json, mesos, request};

/// Starts a local cluster. Returns it with its master, agent and services ports.
fn local(flags: &[&str]) -> (Local, [u16; 3]) {
    let services = free_port();
    let flag = format!("--services_port={services}");
    let local = Local::start(&[&[flag.as_str()], flags].concat());
    let agent = get_json(local.port, "/slaves")["slaves"][0]["port"].as_u64().expect("a port");
    eventually(SOON, "the services answer", || get(services, "/v2/apps").is_some_and(|it| it.0 == 200));
    let ports = [local.port, u16::try_from(agent).expect("a port"), services];
    (local, ports)
}

#[test]
fn every_route_rejects_cross_site_requests() {
    let (_local, [master, agent, services]) = local(&[]);
    let routes = [
        (master, "GET", "/state"),
        (master, "GET", "/live"),
        (master, "POST", "/api/v1"),
        (master, "POST", "/api/v1/scheduler"),
        (master, "POST", "/store"),
        (master, "GET", "/services/v2/apps"),
        (master, "GET", "/metrics/snapshot"),
        (agent, "POST", "/api/v1"),
        (agent, "POST", "/api/v1/executor"),
        (agent, "GET", "/files/browse?path=/"),
        (services, "POST", "/v2/apps"),
    ];
    for (headers, reason) in [
        (&[("Host", "page.example")][..], "--allowed_hosts=page.example"),
        (&[("Origin", "http://page.example")], "other sites"),
        (&[("Origin", "http://localhost:31000")], "other sites"),
        (&[("Sec-Fetch-Site", "cross-site"), ("Sec-Fetch-Dest", "script")], "other sites"),
    ] {
        for (port, method, path) in routes {
            let (status, text) = request(port, method, path, headers, b"").expect("an answer");
            assert!(status == 403, "{method} {path} {headers:?}: {status} {text}");
            assert!(text.contains(reason), "{method} {path} {headers:?}: {status} {text}");
        }
    }
    let rebound =
        [("Host", "page.example"), ("Origin", "http://page.example"), ("Libprocess-From", "s@127.0.0.1:9")];
    let message = request(master, "POST", "/master/mesos.scheduler.Call", &rebound, b"");
    assert_eq!(message.expect("an answer").0, 403);
    for port in [master, agent] {
        let (status, text) = get(port, "/state?jsonp=f").expect("an answer");
        assert!(status == 403, "{status} {text}");
        assert!(text.contains("--jsonp"), "{status} {text}");
    }
}

#[test]
fn flags_allow_a_name_jsonp_and_a_network() {
    let flags = ["--allowed_hosts=mesos.example.org", "--jsonp", "--trusted_networks=10.1.0.0/16"];
    let (_local, [master, agent, _]) = local(&flags);
    for port in [master, agent] {
        let proxied = [("Origin", "https://mesos.example.org")];
        for headers in [&[("Host", "mesos.example.org:5050")], &proxied] {
            assert_eq!(
                request(port, "GET", "/state", headers, b"").expect("an answer").0,
                200,
                "{headers:?}"
            );
        }
        assert_eq!(&get(port, "/state?jsonp=f").expect("an answer").1[..3], "f({");
    }
    let status = mesos().args(["status", &format!("--master=127.0.0.1:{master}")]).output().expect("it runs");
    let printed = String::from_utf8_lossy(&status.stdout);
    assert!(printed.contains("trusts 10.1.0.0/16"), "{printed}");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn mesos_local_refuses_other_users_but_runs_their_executors() {
    let nobody = nix::unistd::User::from_name("nobody").expect("users").expect("the user nobody");
    let dir = tempfile::tempdir().expect("a directory");
    let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(dir.path(), open).expect("permissions");
    let (_local, ports) = local(&[&format!("--work_dir={}", dir.path().display())]);
    for port in ports {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", &format!("http://127.0.0.1:{port}/metrics")]);
        let output = curl.uid(nobody.uid.as_raw()).output().expect("curl runs");
        let answer = String::from_utf8_lossy(&output.stdout);
        assert!(answer.contains("only root and the user who started it"), "{port}: {answer}");
    }
    let app = br#"{"id": "a", "cmd": "exec sleep 1000", "user": "nobody", "cpus": 0.1, "mem": 32}"#;
    let created = request(ports[2], "POST", "/v2/apps", &[("Content-Type", "application/json")], app);
    assert_eq!(created.expect("an answer").0, 201);
    eventually(SOON, "the task of nobody runs", || {
        get_json(ports[2], "/v2/apps/a")["app"]["tasksRunning"] == 1
    });
}
