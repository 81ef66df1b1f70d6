//! Groups of real masters: failover, and membership changes with `mesos admin masters`.

use std::process::Stdio;

use mesos_testkit::{
    Cluster, Daemon, Machine, SOON, address_list, capture, eventually, eventually_is, eventually_ok,
    eventually_some, free_port, get, get_json, master_command, mesos, post, processes_with, unique_sleep,
};

/// Three masters without an agent.
fn three_masters() -> Cluster {
    Cluster::builder().open().masters(3).dedicated_masters().start()
}

/// Like `three_masters`, with an agent on the first machine.
fn with_an_agent() -> Cluster {
    let mut cluster = three_masters();
    cluster.start_agent(0);
    cluster.wait_for_agents(1);
    cluster
}

/// Runs `mesos admin masters` with these arguments. Returns the exit code, stdout and stderr.
fn change(cluster: &Cluster, words: &[&str]) -> (Option<i32>, String, String) {
    capture(cluster.command().args(["admin", "masters"]).args(words)).into_parts()
}

/// Transfers leadership and returns the command's listing. Retries, because a master that is still catching up refuses.
fn transfer(cluster: &Cluster, to: usize) -> String {
    eventually_ok(SOON, "the lead is handed over", || {
        let (code, listed, error) = change(cluster, &["transfer", &cluster.machines[to].master()]);
        if code == Some(0) { Ok(listed) } else { Err(error) }
    })
}

/// Parses the address and role of each listed master.
fn roles(listed: &str) -> Vec<(String, String)> {
    let rows = listed.lines().filter(|line| line.starts_with("127.0.0.1:"));
    let word = |line: &str, n| line.split_whitespace().nth(n).unwrap_or_default().to_owned();
    rows.map(|line| (word(line, 0), word(line, 1))).collect()
}

fn status_of_state(cluster: &Cluster, n: usize) -> Option<u16> {
    cluster.ask(n, "/state").map(|response| response.status)
}

#[test]
fn a_task_survives_killed_and_stopped_leaders() {
    let mut cluster = with_an_agent();
    let command = unique_sleep();
    let list = cluster.address();
    let mut execute = Daemon::start(
        mesos()
            .args(["execute", &format!("--master={list}"), &format!("--command={command}")])
            .stdout(Stdio::null()),
    );
    // On a busy host leadership may change at any time, so each step looks up the leader again.
    let ports = Vec::from_iter(cluster.machines.iter().map(|machine| machine.port));
    let leader_with_task = |but: Option<usize>| {
        let has_task = |n: &usize| {
            let state = get_json(ports[*n], "/state");
            let framework = &state["frameworks"][0];
            state["activated_slaves"] == 1.0
                && framework["active"] == true
                && framework["tasks"][0]["state"] == "TASK_RUNNING"
        };
        eventually_some(SOON, "a master serves, with the agent, the framework and its task", || {
            (0..3).filter(|n| Some(*n) != but).find(has_task)
        })
    };
    let all_are_there = |cluster: &Cluster| {
        eventually_is(SOON, "one serves, and two stand by", [200, 307, 307], || {
            let mut answers = [0, 1, 2].map(|n| status_of_state(cluster, n).unwrap_or_default());
            answers.sort_unstable();
            answers
        });
    };

    let killed = leader_with_task(None);
    cluster.masters[killed].kill();
    leader_with_task(Some(killed));
    cluster.start_master(killed);
    all_are_there(&cluster);

    let stopped = leader_with_task(None);
    cluster.masters[stopped].signal("-STOP");
    leader_with_task(Some(stopped));
    cluster.masters[stopped].signal("-CONT");
    assert_ne!(
        get(ports[stopped], "/state").map(|(status, _)| status),
        Some(200),
        "a master does not serve with an expired lease"
    );
    all_are_there(&cluster);

    eventually(SOON, "the command lists the leader and two standbys", || {
        let (leader, (code, listed, _)) = (leader_with_task(None), change(&cluster, &["list"]));
        let is_listed = roles(&listed).contains(&(cluster.machines[leader].master(), "leader".into()));
        code == Some(0) && is_listed && listed.matches("standby").count() == 2
    });

    assert!(execute.is_running(), "the task still runs");
    assert!(!processes_with(&command).is_empty());
}

#[test]
fn watched_lists_resume_after_failover() {
    let mut cluster = three_masters();
    let first = cluster.leader();
    let follow = |list: &str| {
        let log = cluster.dir.path().join(list);
        let mut command = mesos();
        command.args([list, "-w", "-o", "jsonl", &format!("--master={}", cluster.address())]);
        (Daemon::start(command.stdout(std::fs::File::create(&log).expect("a file"))), log)
    };
    let followers = [follow("events"), follow("tasks")];
    cluster.start_agent(0);
    let is_seen = |name: &str| {
        eventually(SOON, "both lists show the task", || {
            let master = format!("--master={}", cluster.address());
            mesos().args(["execute", "--command=true", "--name", name, &master]).output().expect("it runs");
            followers.iter().all(|(_, log)| std::fs::read_to_string(log).is_ok_and(|it| it.contains(name)))
        });
    };
    is_seen("before");
    transfer(&cluster, (first + 1) % 3);
    is_seen("afterwards");
}

#[test]
fn the_drain_of_an_agent_whose_tasks_are_unknown_needs_confirmation() {
    let mut cluster = with_an_agent();
    let first = cluster.leader();
    cluster.agents[0].kill();
    transfer(&cluster, (first + 1) % 3);
    let master = format!("--master={}", cluster.address());
    eventually(SOON, "the drain is refused without --yes", || {
        let mut drain = mesos();
        drain.args(["agents", "drain", "state:recovering", "--no-wait", &master]).stdin(Stdio::null());
        let (code, text) = mesos_testkit::capture(&mut drain).into_trimmed();
        assert_ne!(code, 0, "{text}");
        text.contains("an unknown number of tasks will be killed") && text.contains("pass --yes")
    });
}

#[test]
fn masters_are_added_removed_and_replaced() {
    let mut cluster = three_masters();
    let first = cluster.leader();
    let second = (first + 1) % 3;
    let listed = transfer(&cluster, second);
    assert!(roles(&listed).contains(&(cluster.machines[second].master(), "leader".into())), "{listed}");

    // A fourth master can be added only when it runs.
    cluster.machines.push(Machine::on_loopback(&cluster.machine_dir("m4")));
    cluster.masters.push(Daemon::default());
    let (code, _, error) = change(&cluster, &["add", &cluster.machines[3].master()]);
    assert_eq!(code, Some(1));
    assert!(error.contains("does not answer"), "{error}");
    cluster.start_master(3);
    eventually(SOON, "it waits to be added", || {
        get_json(cluster.machines[3].port, "/masters")["waits"]
            .as_str()
            .is_some_and(|it| it.contains("mesos admin masters add"))
    });
    let (code, listed, error) = change(&cluster, &["add", &cluster.machines[3].master()]);
    assert_eq!(code, Some(0), "{error}");
    assert!(roles(&listed).contains(&(cluster.machines[3].master(), "standby".into())), "{listed}");

    // Remove the leader, which transfers leadership first.
    let (code, listed, error) = change(&cluster, &["remove", &cluster.machines[second].master()]);
    assert_eq!(code, Some(0), "{error}");
    assert_eq!(roles(&listed).len(), 3, "{listed}");
    assert!(roles(&listed).iter().any(|(_, role)| role == "leader"), "{listed}");
    cluster.masters[second].kill();

    // A master that lost its disk has to be added again.
    let lost = first;
    cluster.masters[lost].kill();
    std::fs::remove_dir_all(cluster.machines[lost].dir.join("master")).expect("removed");
    cluster.start_master(lost);
    eventually(SOON, "it waits to be added", || {
        get_json(cluster.machines[lost].port, "/masters")["waits"]
            .as_str()
            .is_some_and(|it| it.contains("another disk"))
    });
    let (code, listed, error) = change(&cluster, &["add", &cluster.machines[lost].master()]);
    assert_eq!(code, Some(0), "{error}");
    assert_eq!(roles(&listed).len(), 3, "{listed}");

    let (code, listed, error) = change(&cluster, &["remove", "127.0.0.1:1"]);
    assert_eq!((code, listed.as_str()), (Some(1), ""));
    assert!(error.contains("127.0.0.1:1 is not a member"), "{error}");
    assert!(error.contains(&cluster.machines[3].master()), "{error}");
}

#[test]
fn a_new_group_starts_from_the_copy_of_one_registry() {
    let mut cluster = with_an_agent();
    let leader = cluster.leader();
    let id = |port| get_json(port, "/slaves")["slaves"][0]["id"].as_str().map(str::to_owned);
    let mut agent_id = None;
    eventually(SOON, "the id of the agent", || {
        agent_id = cluster.machines.iter().find_map(|machine| id(machine.port));
        agent_id.is_some()
    });
    cluster.masters.iter_mut().for_each(Daemon::kill);
    let registry = |n: usize| cluster.machines[n].dir.join("master/registry");
    let copy = cluster.dir.path().join("copy");
    std::fs::rename(registry(leader), &copy).expect("moved");
    let from = format!("--from={}", copy.display());
    let work_dir = format!("--work_dir={}", registry(0).parent().expect("a directory").display());
    let restore = ["restore", &cluster.machines[0].master(), &from, &work_dir];
    if leader != 0 {
        let (code, _, error) = change(&cluster, &restore);
        assert_eq!(code, Some(1));
        assert!(error.contains("already exists"), "{error}");
    }
    for n in 0..3 {
        let _ = std::fs::remove_dir_all(registry(n));
    }
    let (code, printed, error) = change(&cluster, &restore);
    assert_eq!(code, Some(0), "{error}");
    assert!(printed.contains("begins with 1 agents, 0 unreachable and 0 gone"), "{printed}");

    (0..3).for_each(|n| cluster.start_master(n));
    cluster.wait_for_agents(1);
    assert_eq!(cluster.leader(), 0);
    assert_eq!(id(cluster.machines[0].port), agent_id, "the agent keeps its id");
    for n in 1..3 {
        eventually(SOON, "it waits to be added", || {
            get_json(cluster.machines[n].port, "/masters")["waits"].is_string()
        });
        let (code, listed, error) = change(&cluster, &["add", &cluster.machines[n].master()]);
        assert_eq!(code, Some(0), "{error}");
        assert_eq!(roles(&listed).len(), n + 1, "{listed}");
    }
}

#[test]
fn tasks_survive_import_from_a_running_master() {
    let mut cluster = Cluster::open();
    let end = cluster.dir.path().join("end");
    let script = format!("until [ -e {} ]; do sleep 0.05; done; exit 5", end.display());
    let mut task = cluster.execute("stays", &script);
    eventually(SOON, "it runs", || {
        get_json(cluster.port, "/state-summary")["slaves"][0]["TASK_RUNNING"] == 1
    });
    let id = |port| get_json(port, "/slaves")["slaves"][0]["id"].clone();
    let before = id(cluster.port);
    let weight =
        br#"{"type":"UPDATE_WEIGHTS","update_weights":{"weight_infos":[{"role":"eng","weight":3.5}]}}"#;
    let json = [("Content-Type", "application/json")];
    assert_eq!(post(cluster.port, "/api/v1", &json, weight).expect("an answer").0, 200);
    let dir = cluster.dir.path().join("new");
    // Apache Mesos masters respond in the same format.
    let from = format!("--from={}", cluster.address());
    let work_dir = format!("--work_dir={}", dir.join("master").display());
    let done = mesos()
        .args(["admin", "masters", "import", &cluster.address(), &from, &work_dir])
        .output()
        .expect("it runs");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    assert!(String::from_utf8_lossy(&done.stdout).contains("begins with 1 agents"));
    cluster.masters[0].signal("-KILL");
    cluster.masters[0].wait(SOON);
    cluster.masters[0] = Daemon::start(&mut master_command(cluster.port, &dir));
    cluster.wait_for_agents(1);
    assert_eq!(id(cluster.port), before, "the agent keeps its id");
    assert_eq!(get_json(cluster.port, "/weights")[0]["weight"], 3.5);
    std::fs::write(end, "").expect("written");
    assert!(!task.wait(SOON).success());
    let said = task.output();
    assert!(said.contains("exited with status 5"), "the task has gone on to its own end: {said}");
}

#[test]
fn cross_site_membership_changes_are_rejected() {
    let dir = tempfile::tempdir().expect("a directory");
    let open = free_port();
    let _open = Daemon::start(&mut master_command(open, &dir.path().join("open")));
    eventually(SOON, "it serves", || get_json(open, "/state")["id"].is_string());
    let json = ("Content-Type", "application/json");
    let page = format!("http://127.0.0.1:{open}");
    for change in ["add", "remove", "transfer"] {
        let path = format!("/masters/{change}?master=127.0.0.1:1");
        for (headers, status, why) in [
            (vec![], 415, "application/json"),
            (vec![("Content-Type", "text/plain")], 415, "application/json"),
            (vec![json, ("Origin", "http://evil.example")], 403, "http://evil.example"),
            (vec![json, ("Origin", "null")], 403, "other sites"),
            // These are allowed, but the master does not exist.
            (vec![json], 409, "127.0.0.1:1"),
            (vec![json, ("Host", &page[7..]), ("Origin", &page)], 409, "127.0.0.1:1"),
        ] {
            let (answered, text) = post(open, &path, &headers, b"").expect("an answer");
            assert_eq!(answered, status, "{change} {headers:?}: {answered} {text}");
            assert!(text.contains(why), "{change} {headers:?}: {answered} {text}");
        }
    }
}

#[test]
fn a_single_master_adds_one_that_knows_it_by_host_name() {
    let dir = tempfile::tempdir().expect("a directory");
    let (lone, other) = (free_port(), free_port());
    let _lone = mesos_testkit::master(lone, &dir.path().join("lone"));
    let _other = Daemon::start(mesos().args([
        "master",
        "--ip=127.0.0.1",
        &format!("--port={other}"),
        &format!("--masters=localhost:{lone},127.0.0.1:{other}"),
        &format!("--work_dir={}", dir.path().join("other").display()),
        "--logging_level=WARNING",
    ]));
    eventually(SOON, "it waits to be added", || {
        get_json(other, "/masters")["waits"].as_str().is_some_and(|it| it.contains("mesos admin masters add"))
    });
    let (to, at) = (format!("127.0.0.1:{other}"), format!("--master=127.0.0.1:{lone}"));
    let added = mesos().args(["admin", "masters", "add", &to, &at]).output().expect("it runs");
    assert!(added.status.success(), "{}", String::from_utf8_lossy(&added.stderr));
}

/// On a multi-homed host a master may advertise a different address than the one in the list.
#[test]
fn masters_that_announce_other_addresses_form_a_group() {
    let dir = tempfile::tempdir().expect("a directory");
    let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
    let list = address_list(&ports);
    let start = |port: &u16| {
        Daemon::start(mesos().args([
            "master",
            "--ip=0.0.0.0",
            "--advertise_ip=127.0.0.2",
            &format!("--port={port}"),
            &format!("--masters={list}"),
            &format!("--work_dir={}", dir.path().join(port.to_string()).display()),
            "--logging_level=ERROR",
        ]))
    };
    let _masters: Vec<Daemon> = ports.iter().map(start).collect();
    eventually(SOON, "one of them leads", || {
        ports.iter().any(|port| get(*port, "/state").is_some_and(|(status, _)| status == 200))
    });
}

#[test]
fn status_says_that_the_leader_cannot_reach_zookeeper() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let zookeeper = format!("--zk=zk://127.0.0.1:{}/mesos", free_port());
    let _master = Daemon::start(mesos_testkit::master_command(port, dir.path()).arg(zookeeper));
    eventually(SOON, "the problem is reported", || {
        let status = mesos_testkit::capture(mesos().args(["status", &format!("--master=127.0.0.1:{port}")]));
        status.into_trimmed().1.contains("The leader is not announced in ZooKeeper")
    });
}

#[test]
fn master_missing_from_its_own_list_exits_with_an_error() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_port();
    let refused = mesos()
        .args([
            "master",
            "--ip=127.0.0.1",
            &format!("--port={port}"),
            "--masters=127.0.0.1:1,localhost:2",
            &format!("--work_dir={}", dir.path().display()),
        ])
        .output()
        .expect("it runs");
    let text = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{text}");
    assert!(text.contains(&format!("127.0.0.1:{port}")), "{text}");
    assert!(text.contains("127.0.0.1:1,localhost:2"), "{text}");
}

#[test]
fn masters_list_without_a_master_fails_with_an_error() {
    let port = free_port();
    let asked = mesos()
        .args(["admin", "masters", "list", &format!("--master=127.0.0.1:{port}")])
        .output()
        .expect("it runs");
    assert_eq!(asked.status.code(), Some(5));
    let text = String::from_utf8_lossy(&asked.stderr);
    assert!(asked.stdout.is_empty(), "{text}");
    assert!(text.contains(&format!("127.0.0.1:{port}")), "{text}");
}
