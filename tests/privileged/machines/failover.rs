//! The leader fails while π is computed on two workers. π must be complete and correct, and the cluster must recover.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::process::Command;

use mesos_client::HttpClient;
use mesos_testkit::{Cluster, ClusterBuilder, Daemon, Network, Role, SOON, output_of, program, shared_dir};
use serde_json::{Value, json};

use crate::{TIMEOUT, in_tests, lines, until};

const MASTERS: [usize; 3] = [0, 1, 2];
const WORKERS: [usize; 2] = [3, 4];
/// An agent then obeys only the masters that it has registered with.
const TRUST_NOBODY: &str = "--trusted_networks=";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Killed,
    /// From then on, the network loses 5 % of all packets.
    KilledAmidLosses,
    Stopped,
    CutFromPeers,
    CutFromAll,
    /// The leader receives its peers' messages, but they receive none from it.
    CannotSend,
    /// The leader's heartbeats arrive, but it receives no responses.
    CannotReceive,
    /// The other masters still receive heartbeats, so there is no election. The leader must reconnect to its agents.
    CutFromAgents,
}

const FAULTS: [Fault; 7] = [
    Fault::Killed,
    Fault::Stopped,
    Fault::CutFromPeers,
    Fault::CutFromAll,
    Fault::CannotSend,
    Fault::CannotReceive,
    Fault::CutFromAgents,
];

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn a_member_computes_pi_through_every_fault_of_the_leader() {
    every_fault(&mut five_machines().start(), &mesos_pi);
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn pymesos_computes_pi_through_every_fault_of_the_leader() {
    // The test's network has no route to PyPI.
    let venv = shared_dir();
    output_of(Command::new(in_tests("compat/clients/venv")).arg(venv.path()));
    let pymesos = |cluster: &Cluster, leader: usize| {
        // It subscribes with a standby first, which redirects to the leader.
        let masters =
            [1, 2, 0].map(|offset| cluster.machines[(leader + offset) % 3].address(Role::Master).to_string());
        let mut python = program(&venv.path().join("bin/python"));
        python.arg(in_tests("compat/clients/pymesos/pi_scheduler.py")).args([
            &masters.join(","),
            "60",
            "200000",
        ]);
        python
    };
    every_fault(&mut five_machines().open().start(), &pymesos);
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn a_master_with_an_empty_disk_is_added_again_and_leads() {
    let mut cluster = five_machines().open().start();
    let (agent_ids, leader) = (agent_ids(&cluster), cluster.leader());
    let [lost, other] = standbys(leader);
    let address = cluster.machines[lost].master();
    cluster.masters[lost].kill();
    fs::remove_dir_all(cluster.machines[lost].dir.join("master")).expect("removed");
    cluster.start_master(lost);

    let waits = |cluster: &Cluster| cluster.json(lost, "/masters")["waits"].clone();
    let advice = format!("mesos admin masters add {address}");
    until("the master recommends to add it", || waits(&cluster).to_string().contains(&advice));
    cluster.ok(&["admin", "masters", "add", &address]);
    assert_eq!(waits(&cluster), Value::Null);
    settle(&cluster, &agent_ids);

    // Without the other standby, every quorum needs the vote of the added master.
    cluster.masters[other].kill();
    cluster.ok(&["admin", "masters", "transfer", &address]);
    assert_eq!(agreed_leader(&cluster, &[lost, leader]), lost);
    cluster.start_master(other);
    survive(&mut cluster, Fault::Killed, &mesos_pi);
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn an_agent_that_trusts_no_network_refuses_other_machines() {
    let builder = Cluster::builder().open().network().workers(1).dedicated_masters();
    let cluster = builder.agent_flags(&[TRUST_NOBODY]).start();

    let launch = json!({
        "type": "LAUNCH_CONTAINER", "launch_container": {"container_id": {"value": "c"}, "command": {"value": "true"}},
    });
    let (launch, own_address) = (launch.to_string(), format!("{}:9", Network::CLIENT));
    let json = [("Content-Type", "application/json")];
    for (method, path, headers, body) in [
        ("POST", "/api/v1", &json[..], &*launch),
        ("POST", "/api/v1/executor", &json, "{}"),
        (
            "POST",
            "/slave(1)/mesos.internal.ShutdownMessage",
            &[("Libprocess-From", "master@10.0.0.1:5050")],
            "",
        ),
        ("GET", "/__link__", &[("Upgrade", "libprocess-link/2"), ("Libprocess-Address", &own_address)], ""),
        ("GET", "/state", &[], ""),
        ("GET", "/no-such-route", &[], ""),
    ] {
        let agent = cluster.machines[1].address(Role::Agent).into();
        let mut connection = HttpClient::new().connect(&agent, SOON).expect("the agent listens");
        let response =
            connection.request(method, path, headers, body.as_bytes()).and_then(|it| it.into_text());
        let response = response.expect("a response");
        let advice = ["--keys".to_owned(), format!("--trusted_networks={}", Network::CLIENT)];
        assert_eq!(response.status, 403, "{method} {path}: {}", response.body);
        assert!(advice.iter().all(|flag| response.body.contains(flag)), "{method} {path}: {}", response.body);
    }
}

fn five_machines() -> ClusterBuilder {
    Cluster::builder()
        .network()
        .masters(MASTERS.len())
        .workers(WORKERS.len())
        .dedicated_masters()
        .master_flags(&["--agent_ping_timeout=1secs", "--max_agent_ping_timeouts=5"])
        .agent_flags(&["--resources=cpus:1.5;mem:2048;disk:1024;ports:[31000-31100]", TRUST_NOBODY])
        .env("LIBPROCESS_METRICS_SNAPSHOT_ENDPOINT_RATE_LIMIT", "")
}

/// Returns the command of a framework that computes π, given the leader's machine.
type Framework<'a> = &'a dyn Fn(&Cluster, usize) -> Command;

/// It launches about 70 tasks ahead, and needs a master for the rest.
fn mesos_pi(cluster: &Cluster, _: usize) -> Command {
    let mut command = cluster.command();
    command.args([
        "pi",
        "--master",
        &cluster.address(),
        "--tasks=600",
        "--points=200000",
        "--logging_level=INFO",
    ]);
    command
}

fn every_fault(cluster: &mut Cluster, framework: Framework<'_>) {
    for fault in FAULTS {
        survive(cluster, fault, framework);
    }
    survive(cluster, Fault::KilledAmidLosses, framework);
}

fn survive(cluster: &mut Cluster, fault: Fault, framework: Framework<'_>) {
    println!("{fault:?}");
    let ids = agent_ids(cluster);
    settle(cluster, &ids);
    let log = cluster.dir.path().join("pi.log");
    let file = File::create(&log).expect("a log file");
    let n_before = n_finished(cluster);
    let mut command = framework(cluster, cluster.leader());
    let mut pi = Daemon::start(command.stdout(file.try_clone().expect("a descriptor")).stderr(file));
    mesos_testkit::eventually(TIMEOUT, "five tasks have finished", || {
        assert!(pi.is_running(), "π has ended before the fault: {:?}", lines(&log).last());
        n_finished(cluster) >= n_before + 5.0
    });

    // On a busy host, π could otherwise end before the fault is in place.
    pi.signal("-STOP");
    let leader = agreed_leader(cluster, &MASTERS);
    inject(cluster, fault, leader);
    pi.signal("-CONT");
    if fault == Fault::CutFromAgents {
        until("the leader has lost its agents", || cluster.json(leader, "/state")["activated_slaves"] == 0.0);
        cluster.network().heal();
        check_result(&mut pi, &log);
        assert_eq!(agreed_leader(cluster, &MASTERS), leader, "the other masters could reach the leader");
    } else {
        agreed_leader(cluster, &standbys(leader));
        // π must be complete before the fault is healed.
        check_result(&mut pi, &log);
        match fault {
            Fault::Killed | Fault::KilledAmidLosses => cluster.start_master(leader),
            Fault::Stopped => cluster.masters[leader].signal("-CONT"),
            _ => cluster.network().heal(),
        }
        until("the old leader is a standby", || {
            let followed = leader_known_to(cluster, leader);
            assert_ne!(followed, Some(leader), "it claims to lead after the fault was healed");
            followed.is_some()
        });
    }
    settle(cluster, &ids);
}

fn inject(cluster: &mut Cluster, fault: Fault, leader: usize) {
    let ips =
        |machines: &[usize]| -> Vec<Ipv4Addr> { machines.iter().map(|n| cluster.machines[*n].ip).collect() };
    let (own, peers, workers) = (ips(&[leader]), ips(&standbys(leader)), ips(&WORKERS));
    match fault {
        Fault::Killed => cluster.masters[leader].kill(),
        Fault::KilledAmidLosses => {
            cluster.network().lose(5);
            cluster.masters[leader].kill();
        }
        Fault::Stopped => cluster.masters[leader].signal("-STOP"),
        Fault::CutFromPeers => cluster.network().partition(&own, &peers),
        Fault::CutFromAll => {
            cluster.network().partition(&own, &[peers, workers, vec![Network::CLIENT]].concat())
        }
        Fault::CannotSend => cluster.network().cut(&own, &peers),
        Fault::CannotReceive => cluster.network().cut(&peers, &own),
        Fault::CutFromAgents => cluster.network().partition(&own, &workers),
    }
}

fn check_result(pi: &mut Daemon, log: &std::path::Path) {
    let (status, lines) = (pi.wait(TIMEOUT), lines(log));
    assert!(status.success(), "{status}: {:?}", lines.last());
    // `pi = VALUE ± ERROR`. A line of the log may follow.
    let result = lines.iter().rfind(|line| line.starts_with("pi = ")).expect("a result");
    let number = |n| result.split(' ').nth(n).and_then(|word| word.parse::<f64>().ok()).expect("a number");
    assert!((number(2) - std::f64::consts::PI).abs() <= 5.0 * number(4), "{result}");
}

/// Waits for the state of a new cluster: one leader, each agent registered once, no framework, and no other process.
fn settle(cluster: &Cluster, ids: &[Value]) {
    agreed_leader(cluster, &MASTERS);
    assert_eq!(agent_ids(cluster), ids, "the agents keep their IDs");
    until("no framework is left", || {
        let state = cluster.get("/state");
        state["frameworks"] == json!([]) && state["unregistered_frameworks"][0].is_null()
    });
    for (n, machine) in cluster.machines.iter().enumerate() {
        let daemon = cluster.masters.get(n).unwrap_or(&cluster.agents[n]);
        until(&format!("only its daemon runs on {}", machine.hostname), || {
            let is_helper =
                |line: &str| ["fork-server", "containerizer supervisor"].iter().any(|it| line.contains(it));
            let others = machine.workload().into_iter().filter(|(_, line)| !is_helper(line));
            others.map(|(pid, _)| pid).eq([daemon.pid()])
        });
    }
}

/// Waits until the leader lists two active agents, and returns their IDs.
fn agent_ids(cluster: &Cluster) -> Vec<Value> {
    let mut ids = Vec::new();
    until("both agents are registered once", || {
        let agents = cluster.get("/slaves")["slaves"].as_array().cloned().unwrap_or_default();
        ids =
            agents.iter().filter(|agent| agent["active"] == true).map(|agent| agent["id"].clone()).collect();
        ids.len() == WORKERS.len()
    });
    ids.sort_by_key(Value::to_string);
    ids
}

/// Waits until all `masters` name the same one of them as their leader.
fn agreed_leader(cluster: &Cluster, masters: &[usize]) -> usize {
    let mut leader = None;
    until("the masters agree on a leader", || {
        leader = leader_known_to(cluster, masters[0]).filter(|n| masters.contains(n));
        leader.is_some() && masters.iter().all(|n| leader_known_to(cluster, *n) == leader)
    });
    leader.expect("a leader")
}

fn leader_known_to(cluster: &Cluster, n: usize) -> Option<usize> {
    let response = cluster.ask(n, "/redirect").filter(|response| response.status == 307)?;
    let location = response.header("Location")?;
    MASTERS.into_iter().find(|n| {
        let machine = &cluster.machines[*n];
        [machine.master(), machine.address(Role::Master).to_string()].iter().any(|it| location.contains(it))
    })
}

fn standbys(leader: usize) -> [usize; 2] {
    [(leader + 1) % 3, (leader + 2) % 3]
}

/// Only a leader counts tasks.
fn n_finished(cluster: &Cluster) -> f64 {
    let count = |n| cluster.json(n, "/metrics/snapshot")["master/tasks_finished"].as_f64();
    MASTERS.into_iter().filter_map(count).sum()
}
