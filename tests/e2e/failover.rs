//! Agents and frameworks find the new leader after a failover, with real daemons.

use std::process::Stdio;
use std::time::Duration;

use mesos_testkit::{
    Daemon, SOON, address_list, eventually, eventually_some, free_port, get_json, group_master_command, mesos,
};

/// Timeout for `mesos pi` while two leaders are killed.
const DONE: Duration = Duration::from_secs(120);

struct Group {
    ports: Vec<u16>,
    masters: Vec<Daemon>,
    dir: tempfile::TempDir,
}

impl Group {
    fn start(n: usize) -> Group {
        let ports = (0..n).map(|_| free_port()).collect();
        let mut group = Group { ports, masters: Vec::new(), dir: tempfile::tempdir().expect("a directory") };
        group.masters = (0..n).map(|n| group.master(n)).collect();
        group
    }

    fn list(&self) -> String {
        address_list(&self.ports)
    }

    fn master(&self, n: usize) -> Daemon {
        let work_dir = self.dir.path().join(format!("master-{n}"));
        Daemon::start(
            group_master_command(self.ports[n], &self.list(), &work_dir).arg("--logging_level=ERROR"),
        )
    }

    fn agent(&self, name: &str, masters: &str) -> Daemon {
        Daemon::start(mesos().args([
            "agent",
            "--ip=127.0.0.1",
            &format!("--port={}", free_port()),
            &format!("--master={masters}"),
            &format!("--work_dir={}", self.dir.path().join(name).display()),
            "--resources=cpus:2;mem:1024;disk:1024;ports:[31000-31100]",
            "--logging_level=ERROR",
        ]))
    }

    /// Waits for a leader that has `n_agents` agents and whose state satisfies `also`.
    fn leader(&self, n_agents: u64, what: &str, also: impl Fn(&serde_json::Value) -> bool) -> usize {
        eventually_some(SOON, what, || self.find_leader(n_agents, &also))
    }

    fn find_leader(&self, n_agents: u64, also: impl Fn(&serde_json::Value) -> bool) -> Option<usize> {
        (0..self.ports.len()).find(|n| {
            let state = get_json(self.ports[*n], "/state");
            state["activated_slaves"] == n_agents as f64 && also(&state)
        })
    }
}

#[test]
fn the_result_of_pi_is_the_same_when_leaders_are_killed() {
    let mut group = Group::start(3);
    let list = group.list();
    let _agents = [group.agent("one", &list), group.agent("two", &list)];
    group.leader(2, "a master serves, with both agents", |_| true);
    let pi = || {
        let arguments = ["pi", "--tasks=400", "--points=100000", "--seed=3", &format!("--master={list}")];
        Daemon::start(mesos().args(arguments).stdout(Stdio::piped()).stderr(Stdio::null()))
    };
    let result = |mut pi: Daemon| {
        assert!(pi.wait(DONE).success());
        let output = pi.output();
        let line = output.lines().last().expect("a line").to_owned();
        line.split(" (").next().expect("something").to_owned()
    };
    let undisturbed = result(pi());
    assert!(undisturbed.starts_with("pi = 3.14"), "{undisturbed}");

    let mut disturbed = pi();
    for n in 0..2 {
        let computes = |state: &serde_json::Value| {
            let frameworks = state["frameworks"].as_array();
            frameworks.is_some_and(|all| all.iter().any(|it| it["name"] == "pi" && it["active"] == true))
        };
        let leader = eventually_some(SOON, "a master serves, with both agents and pi", || {
            // After one failover, π may complete before the second agent is back.
            if n > 0 && !disturbed.is_running() {
                return Some(None);
            }
            group.find_leader(2, computes).map(Some)
        });
        let Some(leader) = leader else { break };
        group.masters[leader].signal("-KILL");
        group.masters[leader].wait(SOON);
        group.masters[leader] = group.master(leader);
    }
    assert_eq!(result(disturbed), undisturbed);
}

#[test]
fn an_agent_registers_with_another_master_when_its_file_changes() {
    let (one, other) = (Group::start(1), Group::start(1));
    let file = one.dir.path().join("masters");
    std::fs::write(&file, format!("# the first\n{}\n", one.list())).expect("written");
    let _agent = one.agent("agent", &format!("file://{}", file.display()));
    one.leader(1, "it is registered", |_| true);
    std::fs::write(&file, other.list()).expect("written");
    other.leader(1, "it is registered with the other", |_| true);
}

#[test]
fn commands_and_agents_report_the_address_where_no_master_answers() {
    let dir = tempfile::tempdir().expect("a directory");
    let master = format!("127.0.0.1:{}", free_port());
    let (port, work_dir) =
        (format!("--port={}", free_port()), format!("--work_dir={}", dir.path().display()));
    for command in [
        &["execute", "--command=true"][..],
        &["pi"],
        &["particles", "--count=10"],
        &["agent", "--ip=127.0.0.1", &port, &work_dir],
    ] {
        let log = dir.path().join(command[0]);
        let stderr = std::fs::File::create(&log).expect("a file");
        let _running = Daemon::start(
            mesos().args(command).arg(format!("--master={master}")).stdout(Stdio::null()).stderr(stderr),
        );
        eventually(SOON, "it reports that no master answers at the address", || {
            let said = std::fs::read_to_string(&log).expect("text");
            said.lines().any(|line| line.contains("no master answers") && line.contains(&master))
        });
    }
}
