//! `mesos status` and `mesos why` compare what is wanted with what runs.

use mesos_testkit::{
    Cluster, Daemon, Flags, LONG_AGENT_TIMEOUT, SOON, eventually, get_json, post, unique_sleep,
    wait_for_no_problems, wait_for_problem,
};
use serde_json::json;

/// A cluster with the service scheduler, whose agent is not marked unreachable during a test.
struct Fixture {
    cluster: Cluster,
}

impl Fixture {
    fn start() -> Fixture {
        let cluster =
            Cluster::builder().open().master_flags(&LONG_AGENT_TIMEOUT).master_flags(&["--services"]).start();
        eventually(SOON, "the scheduler serves", || cluster.get("/services/v2/deployments").is_array());
        Fixture { cluster }
    }

    fn run(&self, args: &[&str]) -> String {
        let output = self.cluster.run(args);
        assert_eq!(output.code, Some(0), "{args:?}: {output:?}");
        output.stdout
    }

    fn create(&self, app: serde_json::Value) {
        let response = post(
            self.cluster.port,
            "/services/v2/apps",
            &[("Content-Type", "application/json")],
            app.to_string().as_bytes(),
        );
        assert!(matches!(response, Some((201, _))), "{response:?}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn status_names_apps_with_their_causes_until_they_are_repaired() {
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
    it.run(&["run", "backup", "--cpus=0.1", "--cron=@yearly", "--", &needs("tape")]);
    it.run(&["run", "backup"]);
    for text in [
        "Service /checkout is crash-looping",
        "stderr: no database",
        "Service /cart fails its health check",
        "the check exited with status 3: no cache",
        "Service /search is waiting for an agent  0 of 1 up; needs 640 CPUs; the largest agent has ",
        "Service /backup failed in its last run",
    ] {
        let status = wait_for_problem(&masters, text);
        assert!(!status.contains("marathon"), "{status}");
    }
    for (subject, text) in [
        ("service:checkout", "no database"),
        ("service:search", "needs 640 CPUs"),
        ("service:backup", "no tape"),
    ] {
        eventually(SOON, text, || it.run(&["why", subject]).contains(text));
    }
    for (filter, code) in [("service:search", 8), ("service:/search", 8), ("service:backup", 8)] {
        let output = it.cluster.run(&["status", filter]);
        assert!(output.code == Some(code) && !output.stdout.contains("/cart"), "{filter}: {output:?}");
    }
    it.run(&["run", "backup", "--update", "--env=CHANGED=1"]);
    assert_eq!(it.cluster.run(&["status", "service:backup"]).code, Some(8), "a change is no successful run");
    std::fs::write(&repaired, "").expect("a file");
    it.run(&["run", "backup"]);
    it.run(&["rm", "search", "--force", "--yes"]);
    wait_for_no_problems(&masters);
    it.run(&["rm", "checkout", "cart", "--force", "--yes"]);
}

#[test]
fn status_rejects_a_workload_that_does_not_exist() {
    let it = Fixture::start();
    it.create(json!({"id": "shop/web", "instances": 0, "cmd": "true"}));
    for filter in
        ["service:shop/web", "service:=/shop/web", "service:shop/", "service:Sh*", "not:service:typo"]
    {
        it.run(&["status", filter]);
    }
    for filter in ["service:typo", "service:shop/web,typo"] {
        let output = it.cluster.run(&["status", filter]);
        assert!(output.code == Some(3) && output.stderr.contains("`typo`"), "{filter}: {output:?}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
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
    for text in ["status 1: no cache", "Service /web fails its health check"] {
        wait_for_problem(&masters, text);
    }
    assert_eq!(
        get_json(it.cluster.port, "/services/v2/apps/cart")["app"]["tasksUnhealthy"],
        0,
        "as in Marathon"
    );
    std::fs::write(&repaired, "").expect("a file");
    it.run(&["rm", "web", "--force", "--yes"]);
    wait_for_no_problems(&masters);
    it.run(&["rm", "cart", "--force", "--yes"]);
    eventually(SOON, "all tasks exit", || mesos_testkit::sleepers(&sleep).is_empty());
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_app_without_any_instance_is_reported_during_its_deployment() {
    let it = Fixture::start();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let uri = format!("http://{}/web.tar", silent.local_addr().expect("an address"));
    it.create(json!({"id": "web", "cpus": 0.1, "mem": 32, "cmd": unique_sleep(), "fetch": [{"uri": uri}]}));
    wait_for_problem(&it.cluster.address(), "Service /web has not finished its deployment  0 of 1 up");
    drop(silent);
    it.run(&["rm", "web", "--force", "--yes"]);
    wait_for_no_problems(&it.cluster.address());
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn nothing_is_running_on_a_silent_agent() {
    let it = Fixture::start();
    let (port, masters) = (it.cluster.port, it.cluster.address());
    it.create(json!({"id": "web", "cpus": 0.1, "mem": 32, "cmd": unique_sleep()}));
    eventually(SOON, "it runs", || get_json(port, "/views/summary")["states"]["running"] == 1);
    // The master learns a task's latest state before the agent has sent the scheduler that update.
    eventually(SOON, "the scheduler knows it", || {
        get_json(it.cluster.port, "/services/v2/apps/web")["app"]["tasksRunning"] == 1
    });
    it.cluster.agents[0].signal("-STOP");
    wait_for_problem(&masters, "Service /web is on an absent agent  0 of 1 up");
    for command in [&["ps"][..], &["tasks"], &["why", "service:web"], &["why", "task:web"]] {
        let output = it.run(command);
        assert!(!output.contains("running"), "{command:?}: {output}");
    }
    assert_eq!(get_json(port, "/views/summary")["states"], json!({"disconnected": 1, "unreachable": 0}));
    assert_eq!(
        get_json(it.cluster.port, "/services/v2/apps/web")["app"]["tasksRunning"],
        1,
        "as in Marathon"
    );
    it.cluster.agents[0].signal("-CONT");
    wait_for_no_problems(&masters);
    it.run(&["rm", "web", "--yes"]);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_scheduler_without_tasks_is_missed_even_after_a_failover() {
    let mut it = Fixture::start();
    let masters = it.cluster.address();
    it.create(json!({"id": "web", "instances": 0, "cmd": "true"}));
    eventually(SOON, "the framework ID is stored", || {
        it.cluster.run(&["frameworks", "-o", "name"]).stdout.lines().count() == 1
    });
    // Its response follows all earlier writes.
    it.create(json!({"id": "db", "instances": 0, "cmd": "true"}));
    it.cluster.masters[0].signal("-KILL");
    it.cluster.masters[0].wait(SOON);
    it.cluster.machines[0].master_flags = Flags::default();
    it.cluster.machines[0].master_flags.set(&LONG_AGENT_TIMEOUT);
    it.cluster.start_master(0);
    wait_for_problem(&masters, "The scheduler of services is missing");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn status_names_the_masters_that_never_came_back() {
    let mut cluster = Cluster::builder().open().masters(3).dedicated_masters().start();
    eventually(SOON, "all masters have the log", || {
        cluster
            .run(&["admin", "masters", "behind:0", "not:state:joining", "-o", "name"])
            .stdout
            .lines()
            .count()
            == 3
    });
    cluster.masters.iter_mut().for_each(Daemon::kill);
    cluster.start_master(0);
    eventually(SOON, "the missing quorum is reported", || {
        let output = cluster.run(&["status"]);
        output.code == Some(5) && output.stderr.contains("no quorum: 1 of 3 masters respond")
    });
    cluster.start_master(1);
    wait_for_problem(
        &cluster.address(),
        &format!("Master {} is not responding", cluster.machines[2].master()),
    );
    cluster.start_master(2);
    wait_for_no_problems(&cluster.address());
}
