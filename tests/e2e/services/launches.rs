//! Instance launches: secrets, volumes and readiness.

use mesos_testkit::Local;

use super::*;

fn create(port: u16, app: &Value) {
    eventually(SOON, "the scheduler serves", || get_json(port, "/services/v2/deployments").is_array());
    let (status, why) = send(port, "POST", "/services/v2/apps", app);
    assert_eq!(status, 201, "{why}");
}

#[test]
fn an_old_instance_runs_until_the_new_one_is_ready() {
    let dir = mesos_testkit::shared_dir();
    let cluster = Local::start(&["--resources=cpus:1;mem:512;ports:[29400-29499]", "--services_port=0"]);
    let port = cluster.port;
    let deployments = || get_json(port, "/services/v2/deployments");
    let tasks =
        || get_json(port, "/services/v2/tasks?status=running")["tasks"].as_array().cloned().expect("a list");
    create(port, &json!({"id": "web", "cmd": "exec sleep 1000", "cpus": 0.1}));
    eventually(SOON, "it runs", || deployments() == json!([]));
    let old = tasks()[0]["id"].clone();
    let change = json!({
        "cmd": format!("cd {}; {}", dir.path().display(), crate::programs::file_server()),
        "portDefinitions": [{"port": 0, "name": "http-api"}],
        "readinessChecks": [{"path": "/ready", "intervalSeconds": 2, "timeoutSeconds": 1, "preserveLastResponse": true}],
    });
    assert_eq!(send(port, "PUT", "/services/v2/apps/web", &change).0, 200);
    eventually(SOON, "the deployment says what it waits for", || {
        let result = &deployments()[0]["currentActions"][0]["readinessCheckResults"][0];
        result["ready"] == false && result["lastResponse"]["status"] == 404
    });
    assert_eq!(tasks().len(), 2);
    std::fs::write(dir.path().join("ready"), "").expect("it is written");
    eventually(SOON, "the upgrade is complete", || deployments() == json!([]));
    assert!(matches!(&tasks()[..], [new] if new["id"] != old));
}

#[test]
fn a_secret_reaches_its_task_and_never_the_masters() {
    const SECRET: &str = "swordfish-4711";
    let dir = mesos_testkit::shared_dir();
    let (secrets, seen) = (dir.path().join("secrets"), dir.path().join("seen"));
    std::fs::create_dir_all(secrets.join("db")).expect("a directory");
    std::fs::write(secrets.join("db/password"), SECRET).expect("it is written");
    let secret_dir = format!("--secret_dir={}", secrets.display());
    let cluster =
        Cluster::builder().open().master_flags(&["--services"]).agent_flags(&[&secret_dir]).dir(dir).start();
    let port = cluster.port;
    let app = |id: &str, source: &str| {
        json!({
            "id": id, "cmd": format!("printf %s $PASSWORD > {}; exec sleep 1000", seen.display()),
            "secrets": {"it": {"source": source}}, "env": {"PASSWORD": {"secret": "it"}},
        })
    };
    create(port, &app("web", "db/password"));
    eventually(SOON, "the task has it", || std::fs::read_to_string(&seen).is_ok_and(|it| it == SECRET));
    for path in ["/services/v2/apps/web", "/state"] {
        let text = get_json(port, path).to_string();
        assert!(text.contains("web.instance-"), "{text}");
        assert!(!text.contains(SECRET), "{text}");
    }
    create(port, &app("lacks", "db/none"));
    eventually(SOON, "a missing secret is named", || {
        get_json(port, "/services/v2/apps/lacks")["app"]["lastTaskFailure"]["message"]
            .to_string()
            .contains("db/none")
    });
}

#[test]
fn local_cluster_warns_if_the_services_port_is_in_use() {
    // Another process may hold 8080 now and release it later, so the test occupies a port of its own.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken_port = taken.local_addr().expect("an address").port().to_string();
    let (log, port) = (tempfile::NamedTempFile::new().expect("a file"), free_port());
    let mut local = mesos();
    local.args(["local", &format!("--port={port}"), "--services_port", &taken_port]);
    let mut local = Daemon::start(local.stdout(Stdio::null()).stderr(log.reopen().expect("a file")));
    eventually(SOON, "it names the port and the flag", || {
        let said = std::fs::read_to_string(log.path()).expect("text");
        said.contains(&taken_port) && said.contains("choose another with --services_port")
    });
    create(port, &json!({"id": "web", "cmd": "exec sleep 1000", "cpus": 0.1}));
    eventually(SOON, "the app runs", || get_json(port, "/services/v2/apps/web")["app"]["tasksRunning"] == 1);
    local.signal("-TERM");
    local.wait(SOON);
}

#[test]
fn a_scheduler_with_a_principal_makes_uses_and_frees_a_volume() {
    let dir = mesos_testkit::shared_dir();
    let seen = dir.path().join("seen");
    let cluster = Local::start(&["--resources=cpus:1;mem:512;disk:100", "--services_port=0"]);
    let port = cluster.port;
    let cmd = format!("printf x >> data/log; cat data/log > {}; exec sleep 1000", seen.display());
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    create(
        port,
        &json!({"id": "db", "cmd": cmd, "cpus": 0.1, "container": {"type": "MESOS", "volumes": [volume]}}),
    );
    let has_written = |text: &str| {
        std::fs::read_to_string(&seen).is_ok_and(|it| it == text)
            && get_json(port, "/services/v2/deployments") == json!([])
    };
    eventually(SOON, "it runs", || has_written("x"));
    assert_eq!(send(port, "POST", "/services/v2/apps/db/restart", &json!({})).0, 200);
    eventually(SOON, "the next task has the same data", || has_written("xx"));
    assert_eq!(send(port, "DELETE", "/services/v2/apps/db", &json!({})).0, 200);
    eventually(SOON, "nothing is reserved", || {
        get_json(port, "/slaves")["slaves"][0]["reserved_resources"] == json!({})
    });
}

#[test]
fn local_cluster_waits_for_the_children_of_shells_until_a_second_interrupt() {
    let (dir, port, sleep) = (mesos_testkit::shared_dir(), free_port(), mesos_testkit::unique_sleep());
    let log = tempfile::NamedTempFile::new().expect("a file");
    let mut local = mesos();
    local.args(["local", &format!("--port={port}"), "--services_port=0", "--resources=cpus:2;mem:1024"]);
    let mut local = Daemon::start(local.stdout(Stdio::null()).stderr(log.reopen().expect("a file")));
    // The outer shell dies of SIGTERM. Its child starts the sleeper later, and never exits.
    let command = |name: &str| {
        let ready = dir.path().join(name).display().to_string();
        format!(r#"sh -c 'trap "sleep 0.3; {sleep}" TERM; touch {ready}; while :; do sleep 0.1; done'; true"#)
    };
    eventually(SOON, "the scheduler serves", || get_json(port, "/services/v2/deployments") == json!([]));
    create(
        port,
        &json!({"id": "app", "cmd": command("app"), "cpus": 0.1, "taskKillGracePeriodSeconds": 600}),
    );
    create(port, &json!({"id": "db", "cmd": command("db"), "cpus": 0.1, "taskKillGracePeriodSeconds": 300}));
    eventually(SOON, "both tasks run", || ["app", "db"].iter().all(|name| dir.path().join(name).exists()));

    local.signal("-INT");
    eventually(SOON, "the children outlive their shells", || mesos_testkit::sleepers(&sleep).len() == 2);
    eventually(SOON, "the cluster names the longest grace period", || {
        std::fs::read_to_string(log.path()).expect("text").contains("waiting up to 602 s")
    });
    local.signal("-INT");
    assert!(local.wait(SOON).success());
    assert!(mesos_testkit::processes_with(&sleep).is_empty());
}

#[test]
fn local_cluster_interrupted_during_recovery_stops_its_tasks_gracefully() {
    let (dir, port) = (mesos_testkit::shared_dir(), free_port());
    let start = || {
        let mut local = mesos();
        local.args(["local", &format!("--port={port}"), "--services_port=0", "--resources=cpus:2;mem:1024"]);
        local.arg("--work_dir").arg(dir.path().join("work"));
        Daemon::start(local.stdout(Stdio::null()).stderr(Stdio::null()))
    };
    let mut crashed = start();
    let cmd = format!("cd {}; trap 'touch saved' TERM; touch ready; sleep 300 & wait", dir.path().display());
    create(port, &json!({"id": "db", "cmd": cmd, "cpus": 0.1, "taskKillGracePeriodSeconds": 60}));
    eventually(SOON, "the task runs", || {
        dir.path().join("ready").exists() && get_json(port, "/tasks")["tasks"][0]["state"] == "TASK_RUNNING"
    });
    crashed.signal("-KILL");
    assert!(!crashed.wait(SOON).success());

    let mut local = start();
    eventually(SOON, "the master listens", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
    local.signal("-INT");
    assert!(local.wait(SOON).success());
    assert!(dir.path().join("saved").exists(), "the task got no stop signal");
}
