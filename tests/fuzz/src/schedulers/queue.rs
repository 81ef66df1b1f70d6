//! Valid requests to the batch queue, for the generator to mutate.

use serde_json::{Value, json};

const PAST: &str = "1970-01-01T00:00:00.000Z";
const FUTURE: &str = "2100-01-01T00:00:00.000Z";

pub(super) fn query_all() -> Value {
    json!({"ended_since": PAST})
}

/// Returns the path and body of each request. In this order, all of them succeed.
pub(super) fn requests() -> Vec<(&'static str, Value)> {
    let tasks = json!({"id": 1, "indices": "2-3"});
    let array = json!({
        "name": "a", "origin": "sbatch", "role": "r", "array": {"indices": "1-9", "running_max": 2},
        "time_limit_secs": 60, "retries": 1, "nice": 1, "shipment": {"id": 2},
    });
    let gang = json!({
        "nodes": 2, "nodes_max": 3, "tasks": 4, "tasks_per_node": 2, "cpus_per_task": 1, "memory": {"per_cpu": 1},
        "gpus": {"per_task": 1}, "other": {"disk": 1}, "features": [["ssd"]], "constraints": [["rack", "LIKE", "r.*"]],
    });
    let dependent = json!({
        "dependencies": [{"after_ok": tasks}, {"after_corr": {"id": 1}}, "singleton"], "array": {"indices": "1-4"},
        "role": "r", "cancels_on_failed_dependency": true, "begin": FUTURE, "shipment": {"id": 1, "after": [{"id": 2, "job": 1}]},
    });
    let program = json!({
        "command": {"argv": ["x", "{}"]}, "directory": "/", "env": {"A": "1"}, "output": {"directory": "out"},
        "warning": {"signal": 10, "before_secs": 1}, "volumes": [{"container_path": "v", "mode": "RW"}],
    });
    let update = json!({
        "name": "b", "time_limit_secs": 1, "begin": FUTURE, "nice": 2, "running_max": 1,
    });
    let query = json!({
        "filter": {"jobs": [tasks], "users": ["nobody"]}, "ended_since": PAST, "limit": 2, "from": {"job": 1, "result": 1},
    });
    let submit = |spec: Value| ("/queue/submit", json!({"spec": spec, "program": program}));
    let control =
        |job: &Value, action: Value| ("/queue/control", json!({"filter": {"jobs": [job]}, "action": action}));
    vec![
        submit(array),
        submit(json!({"name": "g", "request": gang})),
        submit(dependent),
        ("/queue/await", json!({"id": 1})),
        ("/queue/attach", json!({"id": 1, "key": "AAAA"})),
        control(&json!({"id": 1}), json!({"update": update})),
        control(&json!({"id": 10}), json!({"update": {"dependencies": ["singleton"]}})),
        control(&tasks, json!("hold")),
        control(&tasks, json!("release")),
        control(&tasks, json!({"signal": {"signal": 10, "target": "all"}})),
        control(&tasks, json!("cancel")),
        control(&tasks, json!("requeue")),
        control(&json!({"id": 1}), json!("cancel")),
        control(&json!({"id": 1}), json!("retry")),
        ("/queue/query", query),
        ("/queue/watch", json!({"id": 1, "cursor": 1, "counts": {"pending": 9}})),
        ("/queue/files", json!({"shipment": 1, "operation": {"put_record": ["input", "AAAA"]}})),
    ]
}
