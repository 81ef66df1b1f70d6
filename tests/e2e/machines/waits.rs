//! Agents that are silent or die with the leader.

use mesos_testkit::{Cluster, LONG_AGENT_TIMEOUT, wait_for_no_problems, wait_for_problem};

#[test]
#[ignore = "slow: cargo xtask long"]
fn status_reports_a_silent_agent_before_and_after_a_failover() {
    let mut cluster = Cluster::builder().open().master_flags(&LONG_AGENT_TIMEOUT).start();
    cluster.agents[0].signal("-STOP");
    wait_for_problem(&cluster.address(), "is disconnected");
    cluster.start_master(0);
    wait_for_problem(&cluster.address(), "is missing since the master failover");
    cluster.agents[0].signal("-CONT");
    wait_for_no_problems(&cluster.address());
}
