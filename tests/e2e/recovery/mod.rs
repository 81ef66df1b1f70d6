//! Agent recovery: agents are killed and restarted while tasks run.

mod files;
mod flags;
mod supervisor;

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use mesos_testkit::framework::Framework;
use mesos_testkit::{
    Cluster, Daemon, SOON, agent_command_at, eventually, eventually_ok, get_json, post, processes_with,
    unique_sleep,
};
use serde_json::{Value, json};

/// A cluster whose agent restarts at the same address.
struct Restarting {
    cluster: Cluster,
    agent_port: u16,
}

impl Restarting {
    fn start() -> Restarting {
        Restarting::of(Cluster::open())
    }

    /// For a test in which a slow restart must not make the agent unreachable.
    fn with_patient_master() -> Restarting {
        let restarting = Restarting::of(
            Cluster::builder().open().master_flags(&mesos_testkit::LONG_AGENT_TIMEOUT).start(),
        );
        restarting.until_registered();
        restarting
    }

    fn of(cluster: Cluster) -> Restarting {
        let agent_port = get_json(cluster.port, "/slaves")["slaves"][0]["port"].as_u64().expect("a port");
        Restarting { cluster, agent_port: agent_port.try_into().expect("a port") }
    }

    fn stop_agent(&mut self, signal: &str) {
        self.cluster.agents[0].signal(signal);
        self.cluster.agents[0].wait(SOON);
    }

    /// Starts a cluster whose agent has additional flags.
    fn with(flags: &[&str]) -> Restarting {
        let mut it = Restarting::start();
        it.until_registered();
        it.stop_agent("-TERM");
        it.start_agent_with(flags);
        it.until_registered();
        it
    }

    fn start_agent(&mut self) {
        self.start_agent_with(&[]);
    }

    fn start_agent_with(&mut self, flags: &[&str]) {
        self.cluster.agents[0] = Daemon::start(self.agent_command().args(flags));
    }

    fn metric(&self, name: &str) -> Option<f64> {
        get_json(self.agent_port, "/metrics/snapshot")[name].as_f64()
    }

    fn agent_command(&self) -> Command {
        agent_command_at(self.agent_port, self.cluster.port, self.cluster.dir.path())
    }

    /// Returns the IDs of all agents that the master knows, and whether any is connected.
    fn agents(&self) -> (Vec<String>, bool) {
        let slaves = get_json(self.cluster.port, "/slaves")["slaves"].as_array().cloned().unwrap_or_default();
        let ids = slaves.iter().filter_map(|slave| slave["id"].as_str()).map(str::to_owned).collect();
        (ids, slaves.iter().any(|slave| slave["active"] == true))
    }

    fn until_registered(&self) {
        eventually(SOON, "the agent is registered", || {
            let port = self.agent_port;
            get_json(port, "/metrics/snapshot")["slave/registered"].as_f64() == Some(1.0) && self.agents().1
        });
    }

    fn sandbox(&self, task: &str) -> PathBuf {
        let slaves = self.cluster.dir.path().join("agent/slaves");
        let below = |path: PathBuf| {
            let entries = fs::read_dir(path).expect("a directory").flatten();
            entries.map(|entry| entry.path()).collect::<Vec<_>>()
        };
        let mut frameworks = below(slaves).into_iter().flat_map(|agent| below(agent.join("frameworks")));
        let executor =
            frameworks.find_map(|it| Some(it.join("executors").join(task)).filter(|it| it.is_dir()));
        executor.expect("the task was launched").join("runs/latest")
    }
}

/// Returns the first process of a running task's container.
fn first_process(framework: &Framework, task: &str) -> u32 {
    framework.until(task, "TASK_RUNNING").container_status.and_then(|it| it.executor_pid).expect("its pid")
}

/// Signals the process group that `leader` leads.
fn signal(leader: u32, name: &str) {
    assert!(mesos_testkit::try_signal(-leader.cast_signed(), name), "{leader} leads no process group");
}

#[test]
fn tasks_survive_agent_kill_and_stop() {
    let mut it = Restarting::start();
    let (framework, plain) = (Framework::start(it.cluster.port), Framework::plain(it.cluster.port));
    let (stays, lost) = (unique_sleep(), unique_sleep());
    framework.launch("stays", &format!("{stays} & wait"));
    framework.launch("ends", "until [ -e go ]; do sleep 0.05; done; exit 3");
    plain.launch("lost", &lost);
    framework.until("stays", "TASK_RUNNING");
    framework.until("ends", "TASK_RUNNING");
    plain.until("lost", "TASK_RUNNING");
    let (before, _) = it.agents();
    let sleeps = |pid: &u32| fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it == "sleep\n");
    eventually(SOON, "the shell has forked", || processes_with(&stays).iter().any(sleeps));
    let running = processes_with(&stays);
    for signal in ["-KILL", "-TERM"] {
        it.stop_agent(signal);
        assert_eq!(processes_with(&stays), running, "after {signal}");
        it.start_agent();
        it.until_registered();
        assert_eq!(processes_with(&stays), running, "after {signal} and a restart");
        assert_eq!(it.agents().0, before, "the agent keeps its id");
    }
    eventually(SOON, "a framework without checkpoints loses its task", || processes_with(&lost).is_empty());
    plain.until("lost", "TASK_LOST");

    // A task that exits while the agent is down.
    it.stop_agent("-KILL");
    fs::write(it.sandbox("ends").join("go"), "").expect("written");
    it.start_agent();
    let ended = framework.until("ends", "TASK_FAILED");
    assert_eq!(ended.message(), "Command exited with status 3");

    framework.kill("stays");
    framework.until("stays", "TASK_KILLED");
    assert!(processes_with(&stays).is_empty());
    assert_eq!(framework.states("stays"), ["TASK_STARTING", "TASK_RUNNING", "TASK_KILLED"]);
    assert_eq!(framework.states("ends"), ["TASK_STARTING", "TASK_RUNNING", "TASK_FAILED"]);
}

#[test]
fn sigusr1_kills_tasks_and_unregisters_the_agent() {
    let mut it = Restarting::start();
    let framework = Framework::start(it.cluster.port);
    let command = unique_sleep();
    framework.launch("ends", &command);
    framework.until("ends", "TASK_RUNNING");
    let (before, _) = it.agents();
    it.stop_agent("-USR1");
    assert!(processes_with(&command).is_empty());
    eventually(SOON, "the master has removed the agent", || it.agents().0.is_empty());
    it.start_agent();
    it.until_registered();
    assert_ne!(it.agents().0, before, "the agent starts anew");
}

#[test]
#[ignore = "slow: cargo xtask long"]
#[expect(clippy::disallowed_methods, reason = "the moment of the kill is the test")]
fn an_agent_that_is_killed_at_any_moment_runs_no_task_twice_and_loses_none() {
    let n_kills: u32 = std::env::var("AGENT_KILLS").map_or(12, |n| n.parse().expect("a number"));
    let mut it = Restarting::start();
    let framework = Framework::start(it.cluster.port);
    let stays = unique_sleep();
    framework.launch("stays", &stays);
    framework.until("stays", "TASK_RUNNING");
    eventually(SOON, "the shell has forked", || mesos_testkit::sleepers(&stays).len() == 1);
    let running = processes_with(&stays);
    let ran = it.cluster.dir.path().join("ran");
    for n in 0..n_kills {
        for part in 0..3 {
            let id = format!("task-{n}-{part}");
            let command = format!("echo {id} >> {}; sleep 0.{part}", ran.display());
            framework.launch(&id, &command);
        }
        // Kill the agent at a different point of the launches each time.
        std::thread::sleep(Duration::from_millis(u64::from(25 * (n % 12))));
        it.stop_agent("-KILL");
        it.start_agent();
        it.until_registered();
    }
    assert_eq!(processes_with(&stays), running, "a running task survives");
    let ran = || fs::read_to_string(&ran).unwrap_or_default();
    let mut n_finished = 0;
    for n in 0..n_kills {
        for part in 0..3 {
            let id = format!("task-{n}-{part}");
            eventually_ok(SOON, &format!("{id} ends"), || match framework.updates(&id).last() {
                Some(last) if last.state().is_terminal() => Ok(()),
                _ => Err(format!("its updates were {:?}", framework.updates(&id))),
            });
            let received = framework.states(&id);
            let n_ran = ran().lines().filter(|line| *line == id).count();
            assert!(n_ran <= 1, "{id} ran {n_ran} times");
            match received.last().map(String::as_str) {
                Some("TASK_FINISHED") => assert_eq!(n_ran, 1, "{id}: {received:?}"),
                Some("TASK_DROPPED") => assert_eq!(n_ran, 0, "{id}: {received:?}"),
                _ => panic!("{id}: {:?}", framework.updates(&id)),
            }
            let order = ["TASK_STARTING", "TASK_RUNNING", "TASK_FINISHED"];
            let places: Vec<_> =
                received.iter().filter_map(|it| order.iter().position(|state| state == it)).collect();
            assert!(places.is_sorted_by(|one, next| one < next), "{id}: {received:?}");
            n_finished += usize::from(received.last().is_some_and(|it| it == "TASK_FINISHED"));
        }
    }
    assert!(n_finished > 0, "some tasks were not hit");
}

#[test]
fn a_container_without_an_executor_outlives_the_agent() {
    let mut machine = Restarting::start();
    let port = machine.agent_port;
    let call = |call: Value| {
        let headers = [("Content-Type", "application/json")];
        let (status, body) = post(port, "/api/v1", &headers, call.to_string().as_bytes()).expect("an answer");
        (status, serde_json::from_str::<Value>(&body).unwrap_or(Value::Null))
    };
    let id = json!({ "value": "alone" });
    let user = if nix::unistd::geteuid().is_root() { "nobody".to_owned() } else { mesos_driver::user() };
    let command = json!({ "value": "id -un; exec sleep 1000", "user": user });
    let launch =
        json!({ "type": "LAUNCH_CONTAINER", "launch_container": { "container_id": id, "command": command } });
    assert_eq!((call(launch.clone()).0, call(launch).0), (200, 202));
    let sandbox = machine.cluster.dir.path().join("agent/containers/alone");
    let output = || std::fs::read_to_string(sandbox.join("stdout")).unwrap_or_default();
    eventually(SOON, "it runs as its user", || output().trim() == user);
    machine.stop_agent("-KILL");
    machine.start_agent();
    machine.until_registered();
    // A nested container launched later runs as the same user.
    let inner = json!({ "value": "inner", "parent": id });
    let command = json!({ "value": "id -un; exec sleep 1000" });
    let launch = json!({ "container_id": inner, "command": command });
    assert_eq!(call(json!({ "type": "LAUNCH_NESTED_CONTAINER", "launch_nested_container": launch })).0, 200);
    let inside = sandbox.join("containers/inner/stdout");
    eventually(SOON, "the inner one", || std::fs::read_to_string(&inside).is_ok_and(|it| it.trim() == user));
    let nested = call(json!({ "type": "GET_CONTAINERS", "get_containers": { "show_nested": true } })).1;
    assert_eq!(nested["get_containers"]["containers"][0]["container_id"]["value"], "inner", "{nested}");
    let show = json!({ "type": "GET_CONTAINERS", "get_containers": { "show_standalone": true } });
    let shown = call(show.clone()).1;
    assert_eq!(shown["get_containers"]["containers"][0]["container_id"], id, "{shown}");
    assert_eq!(call(json!({ "type": "KILL_CONTAINER", "kill_container": { "container_id": id } })).0, 200);
    let (_, ended) = call(json!({ "type": "WAIT_CONTAINER", "wait_container": { "container_id": id } }));
    assert_eq!(ended["wait_container"]["exit_status"], 9, "{ended}");
    assert_eq!(call(show).1["get_containers"], json!({}));
    // The restarted agent removes the sandbox, although no checkpoint refers to it any more.
    machine.stop_agent("-KILL");
    assert!(sandbox.exists());
    machine.start_agent_with(&["--gc_delay=10ms"]);
    eventually(SOON, "its sandbox is removed", || !sandbox.exists());
}
