use std::collections::BTreeMap;

use mesos_api::resources::{Classic, Resources};
use mesos_api::v1::{Task, TaskStatus};

use crate::json::Object;

/// Writes a task as the fields of `object`, and closes it.
pub fn task(mut object: Object<'_>, task: &Task) {
    object.field("id", &task.task_id.value);
    object.field("name", &task.name);
    object.field("framework_id", &task.framework_id.value);
    object.field("executor_id", task.executor_id.as_ref().map_or("", |id| id.value.as_str()));
    object.field("slave_id", &task.agent_id.value);
    object.field("state", task.state().as_str_name());
    let resources = Resources::from_checked(&task.resources);
    object.serialize("resources", &Classic(&resources));
    if !task.limits.is_empty() {
        let limits: BTreeMap<_, _> = task.limits.iter().collect();
        let mut shown = object.object("limits");
        for (name, limit) in limits {
            // JSON has no number for infinity.
            if limit.value.is_finite() {
                shown.serialize(name, &limit.value);
            } else {
                shown.field(name, "Infinity");
            }
        }
        shown.end();
    }
    object.field("role", resources.allocation_role().unwrap_or("*"));
    let mut statuses = object.array("statuses");
    for status in &task.statuses {
        self::status(statuses.object(), status);
    }
    statuses.end();
    object.optional("user", task.user.as_ref());
    object.optional("labels", task.labels.as_ref().map(|labels| &labels.labels));
    object.optional("discovery", task.discovery.as_ref());
    object.optional("container", task.container.as_ref());
    object.optional("health_check", task.health_check.as_ref());
    object.end();
}

fn status(mut object: Object<'_>, status: &TaskStatus) {
    object.field("state", status.state().as_str_name());
    object.serialize("timestamp", &status.timestamp());
    object.optional("labels", status.labels.as_ref().map(|labels| &labels.labels));
    object.optional("container_status", status.container_status.as_ref());
    object.optional("healthy", status.healthy.as_ref());
    object.end();
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::TaskState;
    use mesos_api::v1::value::Scalar;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_task_has_the_fields_of_apache_mesos() {
        let status = TaskStatus {
            state: TaskState::TaskRunning.into(),
            timestamp: Some(2.5),
            healthy: Some(true),
            ..TaskStatus::default()
        };
        let limits = [("cpus", f64::INFINITY), ("mem", 64.0)];
        let shown = Task {
            task_id: "t".into(),
            state: TaskState::TaskRunning.into(),
            resources: Resources::parse("cpus:1", "*").unwrap().allocated("prod").to_messages(),
            statuses: vec![status],
            limits: limits.map(|(name, value)| (name.to_owned(), Scalar { value })).into(),
            ..Task::default()
        };
        let mut out = Vec::new();
        task(Object::new(&mut out), &shown);
        let document: Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(document["id"], "t");
        assert_eq!((&document["executor_id"], &document["role"]), (&json!(""), &json!("prod")));
        assert_eq!(document["limits"], json!({ "cpus": "Infinity", "mem": 64.0 }));
        assert_eq!(
            document["statuses"],
            json!([{ "state": "TASK_RUNNING", "timestamp": 2.5, "healthy": true }])
        );
        assert_eq!(document.get("labels"), None);
    }
}
