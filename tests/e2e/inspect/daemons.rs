//! Daemon introspection: logs, memory statistics and legacy endpoints.

use std::fs::{File, read_to_string};

use mesos_testkit::{Cluster, Daemon, Role, SHORT_AGENT_TIMEOUT, SOON, eventually, get, get_json, mesos};

use super::run;

/// Starts a cluster that logs to `logs/`, with a quiet master. Returns it with the agent's port.
fn start() -> (Cluster, u16) {
    let mut cluster = Cluster::builder().open().master_flags(&SHORT_AGENT_TIMEOUT).build();
    let dir = cluster.dir.path().to_owned();
    let flags = [format!("--log_dir={}/logs", dir.display()), "--logbufsecs=1".to_owned()];
    let stderr = |name: &str| File::create(dir.join(name)).expect("a file");
    let [mut master, mut agent] = [Role::Master, Role::Agent].map(|role| cluster.daemon_command(0, role));
    cluster.masters[0] = Daemon::start(master.args(&flags).arg("--quiet").stderr(stderr("master.err")));
    cluster.agents[0] = Daemon::start(agent.args(&flags).stderr(stderr("agent.err")));
    let agent_port = cluster.agent_port;
    cluster.wait_for_agents(1);
    (cluster, agent_port)
}

#[test]
fn logs_in_log_dir_are_read_through_the_master() {
    let (cluster, agent_port) = start();
    let warning = "--logbufsecs (the log is not buffered)";
    for (whose, port) in [("--leader", cluster.port), ("--agent=S0", agent_port)] {
        eventually(SOON, whose, || run(&cluster, &["logs", whose]).1.contains(warning));
        assert_eq!(get_json(port, "/state")["log_dir"].as_str(), cluster.dir.path().join("logs").to_str());
    }
    let read = |name: &str| read_to_string(cluster.dir.path().join(name)).expect("a file");
    eventually(SOON, "stderr has it, too", || read("agent.err").contains(warning));
    assert_eq!(read("master.err"), "");
}

#[test]
fn rejected_flags_are_explained() {
    for (words, code, why) in [
        (["master", "--log_dir=/dev/null/logs"], 1, "choose another --log_dir"),
        (["agent", "--egress_burst=1MB"], 2, "the agent does not shape traffic"),
        (["agent", "--version"], 0, env!("CARGO_PKG_VERSION")),
    ] {
        let done = mesos().args(words).output().expect("it runs");
        let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        assert!(done.status.code() == Some(code), "{words:?}: {said}");
        assert!(said.contains(why), "{words:?}: {said}");
    }
}

#[test]
fn old_paths_and_profilers_answer() {
    let (cluster, agent) = start();
    let master = cluster.port;
    for (port, path, status, text) in [
        (master, "/state.json", 200, "activated_slaves"),
        (master, "/master/state.json", 200, "activated_slaves"),
        (master, "/tasks.json", 200, "tasks"),
        (master, "/roles.json", 200, "roles"),
        (master, "/stats.json", 200, "master/elected"),
        (master, "/system/stats.json", 200, "avg_load_1min"),
        (master, "/nothing.json", 404, ""),
        (master, "/files/stats.json", 404, ""),
        (master, "/files/read.json?path=/master/log&offset=0", 200, "data"),
        (agent, "/files/browse.json?path=/slave/log", 200, "["),
        (agent, "/files/download.json?path=/slave/log", 200, "logbufsecs"),
        (agent, "/state.json", 200, "completed_frameworks"),
        (agent, "/slave(1)/stats.json", 200, "slave/registered"),
        (agent, "/monitor/statistics.json", 200, "[]"),
        (master, "/flags", 200, r#""agent_reregister_timeout":"6secs""#),
        (master, "/flags", 200, r#""ip":"127.0.0.1""#),
        (master, "/state", 200, r#""registry_strict":"false""#),
        (agent, "/flags", 200, r#""perf_interval":"1mins""#),
        (agent, "/metrics/snapshot", 200, r#""resource_provider_manager/subscribed":0.0"#),
        (master, "/profiler/start", 400, "perf record"),
        (agent, "/memory-profiler/download/raw", 400, "uses mimalloc"),
        (agent, "/memory-profiler/state", 200, "mimalloc_version"),
    ] {
        let answer = get(port, path).expect("an answer");
        assert!(answer.0 == status, "{path}: {answer:?}");
        assert!(answer.1.contains(text), "{path}: {answer:?}");
    }

    let reserved = run(&cluster, &["reservations", "add", "S0", "cpus:1", "--role=db", "--yes"]);
    eventually(SOON, &format!("the agent lists the reservation: {reserved:?}"), || {
        get_json(agent, "/state")["reserved_resources"]["db"]["cpus"] == 1.0
    });
    let memory = get_json(master, "/memory-profiler/statistics");
    assert!(memory["committed"]["current"].as_u64() > Some(0), "{memory}");
}
