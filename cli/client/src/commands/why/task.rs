//! `mesos why TASK`: prints a task's state, the reason, and the tail of its stderr.

use mesos_api::views::TaskRow;
use serde_json::json;

use crate::client::Client;
use crate::lists::age;
use crate::output::{shell_word, wrapped};
use crate::problems::stderr_of;
use crate::task_io::sandbox::name_filters;

/// Returns the full text and a one-line summary, or `None` if no task has this name or ID.
pub(crate) fn explain(
    client: &Client,
    name: &str,
    is_json: bool,
) -> anyhow::Result<Option<(String, String)>> {
    let Some(Found { task, failed }) = find(client, name)? else { return Ok(None) };
    let part =
        |before: &str, value: Option<&str>| value.map(|value| format!("{before}{value}")).unwrap_or_default();
    let (id, state) = (&*task.id, &*task.state);
    let verb = match state {
        "failed" | "finished" => "",
        "error" => "has an ",
        _ => "is ",
    };
    let answer = format!(
        "Task {id} {verb}{state}{}{}",
        part(" on ", task.agent.as_deref()),
        part(": ", task.reason.as_deref())
    );
    // Show the reason even if the agent is unreachable or the user may not read the sandbox.
    let stderr = stderr_of(client, id, Some(&task.framework_id)).unwrap_or_default();
    if is_json {
        let document = json!({ "about": "task", "name": name, "answer": answer, "task": task, "stderr": stderr, "last_failed": failed });
        return Ok(Some((format!("{document}\n"), format!("{document}\n"))));
    }
    let ago = if task.since.is_some() { format!(" ({} ago)", age(task.since)) } else { String::new() };
    let mut whole = wrapped(&format!("{answer}{ago}\n"));
    if !stderr.is_empty() {
        whole.push_str(&format!("\nIts stderr ends with:\n  {}\n", stderr.join("\n  ")));
    }
    if let Some(failed) = &failed {
        let reason = part(": ", failed.reason.as_deref());
        whole.push_str(&format!("\nThe last failure under this name was task {}{reason}\n", failed.id));
        if failed.id != task.id {
            whole.push_str(&format!("  mesos why {}\n", shell_word(&format!("task:{}", failed.id))));
        }
    }
    if let n @ 2.. =
        client.page::<TaskRow<'_>>("tasks", &format!("id:=\"{id}\""), "", 0).map_or(0, |it| it.matching)
    {
        let (framework, word) = (&task.framework_id, shell_word(&format!("id:={id}")));
        whole.push_str(&format!("\n{n} tasks have this ID, and `mesos tasks {word}` lists them. This one belongs to framework {framework}.\n"));
    }
    whole.push_str(&format!("\nFull output: mesos logs {}\n", shell_word(id)));
    Ok(Some((whole, answer + "\n")))
}

struct Found {
    /// The latest task that is active, or else the latest task.
    task: TaskRow<'static>,
    /// The latest task that has failed, if that is another one.
    failed: Option<TaskRow<'static>>,
}

fn find(client: &Client, name: &str) -> anyhow::Result<Option<Found>> {
    for filter in name_filters(name).concat() {
        let latest = |states: &str| {
            anyhow::Ok(
                client.page::<TaskRow<'_>>("tasks", &format!("{filter} {states}"), "-since", 1)?.rows.pop(),
            )
        };
        let Some(any) = latest("")? else { continue };
        let task = latest("state:staging,starting,running")?.unwrap_or(any);
        let is_other = |it: &TaskRow| it.id != task.id || it.framework_id != task.framework_id;
        let failed = latest("state:failed,error,lost,dropped,gone")?.filter(is_other);
        return Ok(Some(Found { task, failed }));
    }
    Ok(None)
}
