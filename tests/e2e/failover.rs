//! Agents and frameworks find the new leader after a failover, with real daemons.

use std::process::Stdio;
use std::time::Duration;

use mesos_testkit::{Cluster, Daemon, SOON, eventually, eventually_some, free_port, mesos};

/// Timeout for `mesos pi` while two leaders are killed.
const DONE: Duration = Duration::from_secs(120);

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_result_of_pi_is_the_same_when_leaders_are_killed() {
    let mut cluster = Cluster::builder().masters(3).workers(2).dedicated_masters().start();
    let (member, masters) = (cluster.member(), cluster.address());
    let pi = || {
        let arguments = ["pi", "--master", &masters, "--tasks=400", "--points=100000", "--seed=3"];
        Daemon::start(member.command().args(arguments).stdout(Stdio::piped()).stderr(Stdio::null()))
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
            let leader = cluster.find_leader()?;
            let state = cluster.json(leader, "/state");
            (state["activated_slaves"] == 2.0 && computes(&state)).then_some(Some(leader))
        });
        let Some(leader) = leader else { break };
        cluster.start_master(leader);
    }
    assert_eq!(result(disturbed), undisturbed);
}

#[test]
fn an_agent_registers_with_another_master_when_its_file_changes() {
    let [mut one, other] = [(); 2].map(|()| Cluster::builder().open().dedicated_masters().start());
    let file = one.dir.path().join("masters");
    std::fs::write(&file, format!("# the first\n{}\n", one.address())).expect("written");
    one.machines[0].agent_flags.set(&[&format!("--master=file://{}", file.display())]);
    one.start_agent(0);
    one.wait_for_agents(1);
    std::fs::write(&file, other.address()).expect("written");
    other.wait_for_agents(1);
}

#[test]
#[ignore = "slow: cargo xtask long"]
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
