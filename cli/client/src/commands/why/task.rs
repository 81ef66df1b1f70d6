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
    let Some(task) = find(client, name)? else { return Ok(None) };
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
        let document =
            json!({ "about": "task", "name": name, "answer": answer, "task": task, "stderr": stderr });
        return Ok(Some((format!("{document}\n"), format!("{document}\n"))));
    }
    let ago = if task.since.is_some() { format!(" ({} ago)", age(task.since)) } else { String::new() };
    let mut whole = wrapped(&format!("{answer}{ago}\n"));
    if !stderr.is_empty() {
        whole.push_str(&format!("\nIts stderr ends with:\n  {}\n", stderr.join("\n  ")));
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

/// Finds the latest failed task with this name, or else the latest task. A scheduler may already have
/// replaced the failed one. A later task of another framework belongs to a later run of the program, and comes first.
fn find(client: &Client, name: &str) -> anyhow::Result<Option<TaskRow<'static>>> {
    for filter in name_filters(name).concat() {
        let latest = |states: &str| {
            anyhow::Ok(
                client.page::<TaskRow<'_>>("tasks", &format!("{filter} {states}"), "-since", 1)?.rows.pop(),
            )
        };
        let Some(failed) = latest("state:failed,error,lost,dropped,gone")? else {
            match latest("")? {
                None => continue,
                task => return Ok(task),
            }
        };
        let others = [latest("state:staging,starting,running")?, latest("")?];
        // A staging task has no time yet.
        let is_later = |it: &TaskRow| it.since.is_none() || it.since >= failed.since;
        let later_run =
            others.into_iter().flatten().find(|it| it.framework_id != failed.framework_id && is_later(it));
        return Ok(Some(later_run.unwrap_or(failed)));
    }
    Ok(None)
}
