//! Apps with several health checks.

use super::*;

#[test]
fn a_new_instance_is_healthy_once_the_agent_and_the_scheduler_agree() {
    let mut cluster = ServicesFixture::new(&["a"]);
    let command = json!({"protocol": "COMMAND", "command": {"value": "true"}});
    cluster.update(json!([{"id": "web", "cmd": "x", "healthChecks": [{}, command, command]}])).unwrap();
    let task = cluster.offer().remove(0);
    cluster.send_status(&task, TaskState::TaskRunning);
    for (check, is_healthy) in [(2, false), (0, true)] {
        cluster.services.record_health(&task, check, None, cluster.now);
        assert_eq!(cluster.services.instance(&task).unwrap().1.is_healthy(), is_healthy);
    }
}

#[test]
fn a_service_without_a_healthy_instance_is_degraded() {
    use crate::stacks::Phase::{Degraded, Ready};

    let mut cluster = ServicesFixture::new(&["a"]);
    cluster.update(json!([{"id": "web", "cmd": "x", "healthChecks": [{}]}])).unwrap();
    let task = cluster.offer().remove(0);
    cluster.send_status(&task, TaskState::TaskRunning);
    cluster.services.record_health(&task, 0, None, cluster.now);
    cluster.run(30);
    for (failure, phase) in [(None, Ready), (Some("status 500".to_owned()), Degraded), (None, Ready)] {
        cluster.services.record_health(&task, 0, failure, cluster.now);
        assert_eq!(cluster.services.phase(&id("/web")), phase);
    }
}
