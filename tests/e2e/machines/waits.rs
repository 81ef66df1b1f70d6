//! Agents that are silent or die with the leader.

use mesos_testkit::{
    Cluster, SOON, agent, free_port, master_with_long_agent_timeout, wait_for_no_problems, wait_for_problem,
};

/// A cluster whose agent is not marked unreachable during a test.
fn cluster() -> Cluster {
    let (port, dir) = (free_port(), tempfile::tempdir().expect("a directory"));
    let (master, agent) = (master_with_long_agent_timeout(port, dir.path()), agent(port, dir.path()));
    let cluster = Cluster { port, master, agent, dir };
    cluster.wait_for_agents(1);
    cluster
}

#[test]
fn status_reports_a_silent_agent_before_and_after_a_failover() {
    let mut cluster = cluster();
    cluster.agent.signal("-STOP");
    wait_for_problem(&cluster.address(), "is disconnected");
    cluster.master.signal("-KILL");
    cluster.master.wait(SOON);
    cluster.master = master_with_long_agent_timeout(cluster.port, cluster.dir.path());
    wait_for_problem(&cluster.address(), "is missing since the master failover");
    cluster.agent.signal("-CONT");
    wait_for_no_problems(&cluster.address());
}
