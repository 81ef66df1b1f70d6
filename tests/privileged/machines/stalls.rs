//! A stall or a network outage of one minute loses none of a member's work. The clusters have the default timeouts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, Read};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use mesos_testkit::{
    Cluster, Daemon, Machine, Role, TEAM, output_of, processes_in, shared_dir, sleepers, unique_sleep,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{TIMEOUT, lines, until};

const HALF_OF_THE_FAULT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    LeaderStopped,
    StandbyStopped,
    AgentStopped,
    ExecutorsStopped,
    SchedulersStopped,
    /// Also those on the loopback interfaces.
    PacketsDropped,
    /// While the agent is stopped, a firewall resets the executors' connections.
    ExecutorsReset,
}

macro_rules! cases {
    ($($name:ident: $fault:ident, $n_masters:literal;)*) => {$(
        #[test]
        #[ignore = "needs root: cargo xtask machines"]
        fn $name() {
            survive(Fault::$fault, $n_masters);
        }
    )*};
}

cases! {
    the_only_master_is_stopped: LeaderStopped, 1;
    the_leader_is_stopped: LeaderStopped, 3;
    a_standby_is_stopped: StandbyStopped, 3;
    the_agent_is_stopped: AgentStopped, 1;
    the_executors_are_stopped: ExecutorsStopped, 1;
    the_schedulers_are_stopped: SchedulersStopped, 1;
    all_packets_are_dropped: PacketsDropped, 1;
    all_packets_of_three_masters_are_dropped: PacketsDropped, 3;
    the_connections_of_executors_are_reset: ExecutorsReset, 1;
}

fn survive(fault: Fault, n_masters: usize) {
    let cluster = Cluster::builder().network().masters(n_masters).workers(1).dedicated_masters().start();
    let (shared, project) = (shared_dir(), shared_dir());
    let file = |name: &str| shared.path().join(name);
    // A command that records each of its starts, and succeeds when a file exists.
    let work = |name: &str, end: &str| {
        format!("echo >> {}; until [ -e {} ]; do sleep 1; done", file(name).display(), file(end).display())
    };

    let service = unique_sleep();
    cluster.ok(&["run", "app", "--cpus=0.1", "--image", cluster.image(), "--", &service]);
    let instance = sleepers(&service);
    assert_eq!(instance.len(), 1);
    let job = json!({
        "id": format!("/{TEAM}/job"), "cmd": work("job", "during"), "cpus": 0.1, "mem": 32,
        "extensions": {"lifecycle": {"restart": "on-failure"}},
    });
    fs::write(project.path().join("job.json"), job.to_string()).expect("written");
    output_of(cluster.command().args(["deploy", "--yes", "--no-wait", "job.json"]).current_dir(&project));
    let start = |args: &[&str]| {
        Daemon::start(cluster.command().args(args).current_dir(&project).stdout(Stdio::null()))
    };
    let resources = "--resources=cpus:0.1;mem:64";
    // Only a task group has an executor process.
    let scalar = |name: &str, value: f64| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let group = json!({"tasks": [{
        "name": "member", "task_id": {"value": "member"}, "agent_id": {"value": ""},
        "command": {"value": work("group", "during")}, "resources": [scalar("cpus", 0.1), scalar("mem", 32.0)],
    }]});
    let mut commands = [
        start(&["execute", &format!("--task-group={group}")]),
        start(&["execute", resources, "--command", &work("execute", "during")]),
        start(&["submit", resources, "--", "sh", "-c", &work("submit", "during")]),
    ];
    // Only with a single master, because this scheduler does not follow a leader change.
    let http_task = (n_masters == 1).then(|| run_http_scheduler(&cluster, work("http", "after")));
    let names = &["job", "execute", "group", "submit", "http"][..4 + usize::from(http_task.is_some())];
    let starts = || -> BTreeMap<_, _> { names.iter().map(|name| (*name, lines(file(name)).len())).collect() };
    until("all tasks run", || starts().values().all(|n| *n == 1));

    let (leader, worker) = (cluster.leader(), &cluster.machines[n_masters]);
    // Setting up dedicated masters has removed their agents, and a launch on a rescinded offer counts as lost.
    let before = cluster.json(leader, "/metrics/snapshot");
    let stopped = match fault {
        Fault::LeaderStopped => vec![cluster.masters[leader].pid()],
        Fault::StandbyStopped => vec![cluster.masters[(leader + 1) % n_masters].pid()],
        Fault::AgentStopped | Fault::ExecutorsReset => vec![cluster.agents[n_masters].pid()],
        Fault::ExecutorsStopped => processes_in(&worker.dir.join("agent")),
        Fault::SchedulersStopped => commands.iter().map(Daemon::pid).collect(),
        Fault::PacketsDropped => Vec::new(),
    };
    assert_eq!(stopped.is_empty(), fault == Fault::PacketsDropped);
    let firewalls = if fault == Fault::PacketsDropped { &cluster.machines[..] } else { &[] };
    signal_all(&stopped, Signal::SIGSTOP);
    // The steps below count toward the minute, or a slow one would take the stall past the agent timeout.
    let began = Instant::now();
    if fault == Fault::ExecutorsReset {
        reset_executors(worker);
    }
    for machine in firewalls {
        machine.sh(
            "nft 'table inet outage { chain in { type filter hook input priority -300; policy drop; }; }'",
        );
    }
    sleep(HALF_OF_THE_FAULT.saturating_sub(began.elapsed()));
    fs::write(file("during"), "").expect("written");
    sleep((2 * HALF_OF_THE_FAULT).saturating_sub(began.elapsed()));
    signal_all(&stopped, Signal::SIGCONT);
    for machine in firewalls {
        machine.sh("nft delete table inet outage");
    }

    for command in &mut commands {
        assert!(command.wait(TIMEOUT).success());
    }
    until("the job has finished", || {
        cluster.get("/services/v1/services?filter=job")["rows"][0]["state"] == "finished"
    });
    // By now, the agent timeout would have expired.
    sleep(HALF_OF_THE_FAULT);
    let metrics = cluster.json(cluster.leader(), "/metrics/snapshot");
    let count = |all: &serde_json::Value, name| all[format!("master/{name}")].as_f64().expect("a counter");
    let is_same_master = cluster.leader() == leader;
    for name in ["tasks_lost", "tasks_failed", "tasks_dropped", "tasks_gone"] {
        let earlier = if is_same_master { count(&before, name) } else { 0.0 };
        assert!(count(&metrics, name) <= earlier, "{name}");
    }
    assert!(count(&metrics, "slave_removals") <= count(&before, "slave_removals"));
    assert!(starts().values().all(|n| *n == 1), "{:?}", starts());
    assert_eq!(sleepers(&service), instance);
    if let Some(state) = http_task {
        fs::write(file("after"), "").expect("written");
        until("the task of the HTTP scheduler finishes", || *state.lock() == "TASK_FINISHED");
    }
}

/// Ignores processes that have exited.
pub(crate) fn signal_all(pids: &[u32], signal: Signal) {
    for pid in pids {
        let _ = kill(Pid::from_raw(pid.cast_signed()), signal);
    }
}

fn reset_executors(worker: &Machine) {
    let executors = processes_in(&worker.dir.join("agent"));
    let ports = || -> BTreeSet<String> {
        let mut ss = Command::new("nsenter");
        ss.args(["--net", &format!("--target={}", worker.pid()), "ss", "-Htnp", "state", "established"]);
        let sockets = output_of(&mut ss);
        let theirs =
            sockets.lines().filter(|line| executors.iter().any(|pid| line.contains(&format!("pid={pid},"))));
        theirs
            .filter_map(|line| Some(line.split_whitespace().nth(2)?.rsplit_once(':')?.1.to_owned()))
            .collect()
    };
    let old = ports();
    assert!(!old.is_empty(), "the executors have connections");
    worker.sh(&format!(
        "nft 'table inet outage {{ chain in {{ type filter hook input priority 0; tcp sport {{ {} }} reject with tcp reset; }}; }}'",
        Vec::from_iter(old.iter().cloned()).join(",")
    ));
    until("the connections are reset", || old.is_disjoint(&ports()));
}

/// Runs one task with a framework that has no checkpointing and no failover timeout, and never subscribes again. Returns the
/// latest state of the task.
fn run_http_scheduler(cluster: &Cluster, command: String) -> Arc<Mutex<String>> {
    let (http, master) =
        (cluster.client(Some(&cluster.member().token)), cluster.machines[0].address(Role::Master));
    let post = move |call: Value, stream_id: Option<&str>| {
        let mut headers = vec![("Content-Type", "application/json"), ("Accept", "application/json")];
        headers.extend(stream_id.map(|id| ("Mesos-Stream-Id", id)));
        let mut connection = http.connect(&master.into(), TIMEOUT)?;
        connection.request("POST", "/api/v1/scheduler", &headers, call.to_string().as_bytes())
    };
    let info = json!({"name": "http", "user": "", "role": TEAM});
    let response =
        post(json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info}}), None).expect("a response");
    if response.status != 200 {
        panic!("{:?}", response.into_text().map(|it| it.body));
    }
    let stream_id = response.header("Mesos-Stream-Id").expect("a stream ID").to_owned();

    let state = Arc::new(Mutex::new(String::new()));
    let (mut events, latest) = (response.body, state.clone());
    std::thread::spawn(move || {
        let (mut framework_id, mut has_launched) = (Value::Null, false);
        while let Some(event) = next_event(&mut events) {
            if event["type"] == "SUBSCRIBED" {
                framework_id = event["subscribed"]["framework_id"].clone();
            }
            // A call that is lost in an outage is not repeated: the master sends offers and updates again.
            let call = |kind: &str, body: Value| {
                let call = json!({"framework_id": framework_id, "type": kind, kind.to_lowercase(): body});
                drop(post(call, Some(&stream_id)));
            };
            for offer in event["offers"]["offers"].as_array().into_iter().flatten() {
                let scalar = |name: &str, value: f64| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
                let task = json!({
                    "name": "http", "task_id": {"value": "http"}, "agent_id": offer["agent_id"],
                    "resources": [scalar("cpus", 0.1), scalar("mem", 32.0)], "command": {"value": command},
                });
                let launch =
                    (!has_launched).then(|| json!({"type": "LAUNCH", "launch": {"task_infos": [task]}}));
                has_launched = true;
                let filters = json!({"refuse_seconds": 3600});
                call(
                    "ACCEPT",
                    json!({"offer_ids": [offer["id"]], "operations": Vec::from_iter(launch), "filters": filters}),
                );
            }
            let status = &event["update"]["status"];
            if let Some(state) = status["state"].as_str() {
                state.clone_into(&mut latest.lock());
            }
            if status["uuid"].is_string() {
                let update = json!({"agent_id": status["agent_id"], "task_id": status["task_id"], "uuid": status["uuid"]});
                call("ACKNOWLEDGE", update);
            }
        }
    });
    state
}

/// Reads one RecordIO record: its length on a line, and that many bytes.
fn next_event(stream: &mut impl BufRead) -> Option<Value> {
    let mut length = String::new();
    stream.read_line(&mut length).ok()?;
    serde_json::from_reader(stream.take(length.trim().parse().ok()?)).ok()
}
