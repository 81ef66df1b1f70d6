//! `mesos status` and `mesos why` compare what is wanted with what runs.

use std::process::Stdio;

use mesos_testkit::{
    Cluster, Daemon, SOON, address_list, agent, capture, eventually, free_port, get_json,
    group_master_command, master_with_long_agent_timeout, mesos, post, unique_sleep, wait_for_no_problems,
    wait_for_problem,
};
use serde_json::json;

/// A cluster whose schedulers run in a `mesos service`, and whose agent is not marked unreachable during a test.
struct Fixture {
    service: Daemon,
    service_port: u16,
    cluster: Cluster,
}

fn service(cluster: &Cluster, port: u16) -> Daemon {
    let mut service = mesos();
    service.args(["service", "--ip=127.0.0.1", &format!("--port={port}")]);
    Daemon::start(service.env("MESOS_MASTER", cluster.address()).stdout(Stdio::null()).stderr(Stdio::null()))
}

impl Fixture {
    fn start() -> Fixture {
        let (port, service_port, dir) = (free_port(), free_port(), tempfile::tempdir().expect("a directory"));
        let (master, agent) = (master_with_long_agent_timeout(port, dir.path()), agent(port, dir.path()));
        let cluster = Cluster { port, master, agent, dir };
        cluster.wait_for_agents(1);
        let service = service(&cluster, service_port);
        eventually(SOON, "both schedulers subscribe", || get_json(port, "/views/summary")["frameworks"] == 2);
        Fixture { service, service_port, cluster }
    }

    fn run(&self, args: &[&str]) -> String {
        let service = format!("--service=127.0.0.1:{}", self.service_port);
        let mut args = args.to_vec();
        args.extend((args[0] == "apps").then_some(service.as_str()));
        let output = self.cluster.run(&args);
        assert_eq!(output.code, Some(0), "{args:?}: {output:?}");
        output.stdout
    }

    fn create(&self, app: serde_json::Value) {
        let response = post(
            self.service_port,
            "/v2/apps",
            &[("Content-Type", "application/json")],
            app.to_string().as_bytes(),
        );
        assert!(matches!(response, Some((201, _))), "{response:?}");
    }
}

#[test]
fn status_names_apps_and_jobs_with_their_causes_until_they_are_repaired() {
    let it = Fixture::start();
    let (masters, sleep, repaired) =
        (it.cluster.address(), unique_sleep(), it.cluster.dir.path().join("repaired"));
    let needs = |what: &str| format!("test -e {} || {{ echo no {what} >&2; exit 3; }}", repaired.display());
    let check = json!({
        "protocol": "COMMAND", "command": {"value": needs("cache")}, "gracePeriodSeconds": 0, "delaySeconds": 0,
        "intervalSeconds": 1, "maxConsecutiveFailures": 1000,
    });
    it.create(
        json!({"id": "checkout", "cpus": 0.1, "mem": 32, "cmd": format!("{}; {sleep}", needs("database"))}),
    );
    it.create(json!({"id": "cart", "cpus": 0.1, "mem": 32, "cmd": sleep, "healthChecks": [check]}));
    it.create(json!({"id": "search", "cpus": 640, "mem": 32, "cmd": sleep}));
    it.run(&["jobs", "add", "backup", &format!("--command={}", needs("tape"))]);
    it.run(&["jobs", "run", "backup"]);
    for text in [
        "App /checkout is crash-looping",
        "stderr: no database",
        "App /cart fails its health check",
        "the check exited with status 3: no cache",
        "App /search is waiting for an agent  0 of 1 up; needs 640 CPUs; the largest agent has ",
        "Job backup failed",
    ] {
        let status = wait_for_problem(&masters, text);
        assert!(!status.contains("marathon") && !status.contains("metronome"), "{status}");
    }
    for (subject, text) in
        [("app:checkout", "no database"), ("app:search", "needs 640 CPUs"), ("job:backup", "no tape")]
    {
        eventually(SOON, text, || it.run(&["why", subject]).contains(text));
    }
    for (filter, code) in [("app:search", 8), ("app:/search", 8), ("job:backup", 8), ("app:backup", 3)] {
        let output = it.cluster.run(&["status", filter]);
        assert!(output.code == Some(code) && !output.stdout.contains("/cart"), "{filter}: {output:?}");
    }
    std::fs::write(&repaired, "").expect("a file");
    it.run(&["jobs", "run", "backup"]);
    it.run(&["apps", "remove", "search", "--force", "--yes"]);
    wait_for_no_problems(&masters);
    it.run(&["apps", "remove", "checkout", "cart", "--force", "--yes"]);
}

#[test]
fn status_rejects_a_workload_that_does_not_exist() {
    let it = Fixture::start();
    it.create(json!({"id": "shop/web", "instances": 0, "cmd": "true"}));
    it.run(&["jobs", "add", "report", "--command=true"]);
    for filter in ["app:shop/web", "app:=/shop/web", "app:shop/", "app:Sh*", "job:report", "not:app:typo"] {
        it.run(&["status", filter]);
    }
    for filter in ["app:typo", "pod:typo", "job:typo", "app:shop/web,typo"] {
        let output = it.cluster.run(&["status", filter]);
        assert!(output.code == Some(3) && output.stderr.contains("`typo`"), "{filter}: {output:?}");
    }
}

#[test]
fn checks_on_the_agent_are_reported_within_their_grace_period() {
    let it = Fixture::start();
    let (masters, sleep, repaired) =
        (it.cluster.address(), unique_sleep(), it.cluster.dir.path().join("repaired"));
    let needs = |what: &str| format!("echo no {what}; test -e {}", repaired.display());
    let fast = |mut check: serde_json::Value| {
        check["delaySeconds"] = json!(0);
        check["intervalSeconds"] = json!(1);
        check
    };
    for (id, check) in [
        ("cart", json!({"protocol": "COMMAND", "command": {"value": needs("cache")}})),
        ("web", json!({"protocol": "MESOS_HTTP", "port": 1})),
    ] {
        it.create(json!({"id": id, "cpus": 0.1, "mem": 32, "cmd": sleep, "healthChecks": [fast(check)]}));
    }
    let pod = json!({"id": "/shop", "containers": [{
        "name": "main", "resources": {"cpus": 0.1, "mem": 32}, "exec": {"command": {"shell": sleep}},
        "healthCheck": fast(json!({"exec": {"command": {"shell": needs("queue")}}})),
    }]});
    let headers = [("Content-Type", "application/json")];
    let response = post(it.service_port, "/v2/pods", &headers, pod.to_string().as_bytes());
    assert!(matches!(response, Some((201, _))), "{response:?}");
    for text in ["status 1: no cache", "status 1: no queue", "App /web fails its health check"] {
        wait_for_problem(&masters, text);
    }
    assert_eq!(get_json(it.service_port, "/v2/apps/cart")["app"]["tasksUnhealthy"], 0, "as in Marathon");
    std::fs::write(&repaired, "").expect("a file");
    it.run(&["apps", "remove", "web", "--force", "--yes"]);
    wait_for_no_problems(&masters);
    it.run(&["apps", "remove", "cart", "--force", "--yes"]);
    mesos_testkit::request(it.service_port, "DELETE", "/v2/pods/shop?force=true", &[], b"");
    eventually(SOON, "all tasks exit", || mesos_testkit::sleepers(&sleep).is_empty());
}

#[test]
fn an_app_without_any_instance_is_reported_during_its_deployment() {
    let it = Fixture::start();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let uri = format!("http://{}/web.tar", silent.local_addr().expect("an address"));
    it.create(json!({"id": "web", "cpus": 0.1, "mem": 32, "cmd": unique_sleep(), "fetch": [{"uri": uri}]}));
    wait_for_problem(&it.cluster.address(), "App /web has not finished its deployment  0 of 1 up");
    drop(silent);
    it.run(&["apps", "remove", "web", "--force", "--yes"]);
    wait_for_no_problems(&it.cluster.address());
}

#[test]
fn logs_and_why_show_the_container_that_crashed_a_pod() {
    let it = Fixture::start();
    let container = |name: &str, shell: &str| {
        let resources = json!({"cpus": 0.1, "mem": 32});
        json!({"name": name, "resources": resources, "exec": {"command": {"shell": shell}}})
    };
    let containers = [container("proxy", &unique_sleep()), container("web", "echo no config >&2; exit 4")];
    let pod = json!({"id": "/shop", "containers": containers, "scheduling": {"backoff": {"backoff": 300}}});
    let headers = [("Content-Type", "application/json")];
    let response = post(it.service_port, "/v2/pods", &headers, pod.to_string().as_bytes());
    assert!(matches!(response, Some((201, _))), "{response:?}");
    wait_for_problem(&it.cluster.address(), "Pod /shop has crashed");
    for (command, name) in [("logs", "app:shop"), ("logs", "pod:shop"), ("why", "app:shop")] {
        eventually(SOON, command, || {
            let output = it.cluster.run(&[command, name]);
            output.stdout.contains("no config") || output.stderr.contains("no config")
        });
    }
}

#[test]
fn nothing_is_running_on_a_silent_agent() {
    let it = Fixture::start();
    let (port, masters) = (it.cluster.port, it.cluster.address());
    it.create(json!({"id": "web", "cpus": 0.1, "mem": 32, "cmd": unique_sleep()}));
    it.run(&["jobs", "add", "long", &format!("--command={}", unique_sleep())]);
    it.run(&["jobs", "run", "long"]);
    eventually(SOON, "both run", || get_json(port, "/views/summary")["states"]["running"] == 2);
    // The master learns a task's latest state before the agent has sent the scheduler that update.
    eventually(SOON, "both schedulers know it", || {
        get_json(it.service_port, "/v2/apps/web")["app"]["tasksRunning"] == 1
            && get_json(it.service_port, "/v1/jobs/long?embed=activeRuns")["activeRuns"][0]["status"]
                == "ACTIVE"
    });
    it.cluster.agent.signal("-STOP");
    wait_for_problem(&masters, "App /web is on an absent agent  0 of 1 up");
    wait_for_problem(&masters, "Job long is on an absent agent");
    for command in [
        &["apps"][..],
        &["tasks"],
        &["jobs"],
        &["why", "app:web"],
        &["why", "job:long"],
        &["why", "task:web"],
    ] {
        let output = it.run(command);
        assert!(!output.contains("running"), "{command:?}: {output}");
    }
    assert_eq!(get_json(port, "/views/summary")["states"], json!({"disconnected": 2, "unreachable": 0}));
    assert_eq!(get_json(it.service_port, "/v2/apps/web")["app"]["tasksRunning"], 1, "as in Marathon");
    it.cluster.agent.signal("-CONT");
    wait_for_no_problems(&masters);
    it.run(&["jobs", "remove", "long", "--yes"]);
    it.run(&["apps", "remove", "web", "--yes"]);
}

#[test]
fn a_scheduler_without_tasks_is_missed_even_after_a_failover() {
    let mut it = Fixture::start();
    let masters = it.cluster.address();
    it.create(json!({"id": "web", "instances": 0, "cmd": "true"}));
    it.run(&["jobs", "add", "report", "--command=true"]);
    it.service.signal("-TERM");
    it.service.wait(SOON);
    wait_for_problem(&masters, "The scheduler of jobs is disconnected");
    it.cluster.master.signal("-KILL");
    it.cluster.master.wait(SOON);
    it.cluster.master = master_with_long_agent_timeout(it.cluster.port, it.cluster.dir.path());
    wait_for_problem(&masters, "The scheduler of jobs is missing");
    wait_for_problem(&masters, "The scheduler of services is missing");
    it.service = service(&it.cluster, it.service_port);
    wait_for_no_problems(&masters);
}

#[test]
fn status_names_the_masters_that_never_came_back() {
    let (ports, dir) = ([(); 3].map(|()| free_port()), tempfile::tempdir().expect("a directory"));
    let masters = address_list(&ports);
    let start = |port: u16| {
        Daemon::start(
            group_master_command(port, &masters, &dir.path().join(port.to_string())).stderr(Stdio::null()),
        )
    };
    let run = |args: &[&str]| capture(mesos().args(args).env("MESOS_MASTER", &masters));
    let daemons = ports.map(start);
    eventually(SOON, "all masters have the log", || {
        run(&["masters", "behind:0", "not:state:joining", "-o", "name"]).stdout.lines().count() == 3
    });
    for mut daemon in daemons {
        daemon.signal("-KILL");
        daemon.wait(SOON);
    }
    let _first = start(ports[0]);
    eventually(SOON, "the missing quorum is reported", || {
        let output = run(&["status"]);
        output.code == Some(5) && output.stderr.contains("no quorum: 1 of 3 masters respond")
    });
    let _second = start(ports[1]);
    wait_for_problem(&masters, &format!("Master 127.0.0.1:{} is not responding", ports[2]));
    let _third = start(ports[2]);
    wait_for_no_problems(&masters);
}
