//! Fetches and formats the master's problems, for `mesos status` and `mesos why`.

use mesos_api::views::{AgentRow, Page, ProblemRow, TaskRow};

use crate::client::{Client, with_query};
use crate::error::CommandError;
use crate::lists::fields;
use crate::output::{now, span};
use crate::task_io::{Sandbox, read_tail};

/// The number of problems whose stderr is shown. Each takes several requests.
const WITH_STDERR_MAX: usize = 5;
const STDERR_LINES: usize = 5;
/// In characters. Longer lines are truncated.
const LINE_MAX: usize = 300;

pub(crate) type Problem = ProblemRow<'static>;

/// Returns the conditions of apps that match `filter`. Apache Mesos reports none.
fn conditions(client: &Client, filter: &str) -> anyhow::Result<Vec<Problem>> {
    match client
        .get_json::<Page<Problem>>(&with_query("/views/conditions", &[("filter", filter), ("rows", "1000")]))
    {
        Ok(page) => Ok(page.rows),
        Err(error)
            if matches!(error.downcast_ref(), Some(CommandError::Usage(_) | CommandError::NotFound(_))) =>
        {
            Ok(Vec::new())
        }
        Err(error) => Err(error),
    }
}

/// Returns the conditions of one app.
pub(crate) fn conditions_of(client: &Client, app: &str) -> anyhow::Result<Vec<Problem>> {
    conditions(client, &format!("workload:\"=app:{app}\""))
}

/// Returns the problem's description and detail, without its time.
pub(crate) fn facts(problem: &Problem) -> String {
    std::iter::once(&*problem.what).chain(problem.detail.as_deref()).collect::<Vec<_>>().join("  ")
}

/// Formats each problem, untruncated, with the end of its task's stderr, optionally its command, and its runbook.
pub(crate) fn describe(client: &Client, problems: &[Problem], with_commands: bool) -> String {
    let mut n_left = WITH_STDERR_MAX;
    let mut text = String::new();
    for problem in problems {
        let mut stderr = Vec::new();
        if n_left > 0 && problem.task_id.is_some() && problem.state != Problem::PAST {
            n_left -= 1;
            match stderr_of(client, problem) {
                Ok(lines) => stderr = lines,
                // Wait for at most one timeout.
                Err(error) if matches!(error.downcast_ref(), Some(CommandError::AgentUnreachable(_))) => {
                    n_left = 0
                }
                // The problem stands even if the user may not read the sandbox.
                Err(_) => {}
            }
        }
        text.push_str(&entry(problem, &stderr, with_commands));
    }
    text
}

fn entry(problem: &Problem, stderr: &[String], with_command: bool) -> String {
    let since = problem.since.filter(|_| problem.state != Problem::NOTICE);
    let when = since.map(|at| span(now() - at)).map(|since| match problem.happened {
        Some(_) => format!("  {since} ago"),
        None => format!("  for {since}"),
    });
    let mark = if Problem::counts(&problem.state) { '!' } else { '-' };
    let mut lines = vec![format!("{mark} {}{}", facts(problem), when.unwrap_or_default())];
    lines.extend(stderr.iter().map(|line| format!("stderr: {line}")));
    lines.extend(with_command.then(|| problem.command.to_string()));
    lines.extend(
        (!problem.runbook.is_empty())
            .then(|| crate::book::with_links(&format!("see docs/{}", problem.runbook))),
    );
    lines.join("\n    ") + "\n"
}

fn stderr_of(client: &Client, problem: &Problem) -> anyhow::Result<Vec<String>> {
    let (Some(id), Some(framework)) = (&problem.task_id, &problem.framework_id) else {
        return Ok(Vec::new());
    };
    stderr_of_task(client, framework, id)
}

/// Like [`stderr_tail`], for a task that the master may have forgotten.
pub(crate) fn stderr_of_task(client: &Client, framework: &str, id: &str) -> anyhow::Result<Vec<String>> {
    let filter = format!("id:\"={id}\" framework_id:\"={framework}\"");
    let tasks: Page<TaskRow<'static>> =
        client.get_json(&with_query("/views/tasks", &[("filter", &filter)]))?;
    tasks.rows.first().map_or(Ok(Vec::new()), |task| stderr_tail(client, task))
}

/// Returns the last lines of a task's stderr, or none if its agent is known not to respond.
pub(crate) fn stderr_tail(client: &Client, task: &TaskRow<'_>) -> anyhow::Result<Vec<String>> {
    let filter = format!("id:={} not:state:disconnected,unreachable,recovering,removed", task.agent_id);
    let agents: Page<AgentRow<'static>> =
        client.get_json(&with_query("/views/agents", &[("filter", &filter)]))?;
    if agents.rows.is_empty() {
        return Ok(Vec::new());
    }
    let (_, end) = read_tail(&Sandbox::of_row(client, &fields(task))?, "stderr")?.unwrap_or_default();
    Ok(last_lines(&end))
}

/// Returns what a report shows of a stderr that ends with `end`.
pub(crate) fn last_lines(end: &[u8]) -> Vec<String> {
    let shortened = |line: &str| line.chars().take(LINE_MAX).collect();
    let mut lines: Vec<String> =
        String::from_utf8_lossy(end).lines().rev().take(STDERR_LINES).map(shortened).collect();
    lines.reverse();
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_has_its_age_stderr_command_and_runbook() {
        let problem = Problem {
            what: "App /mail failed".into(),
            detail: Some("on a17".into()),
            since: Some(now() - 360.0),
            command: "mesos why /mail".into(),
            runbook: "runbooks.md#an-app-crashes".into(),
            ..Problem::default()
        };
        let text = entry(&problem, &["no route".to_owned()], true);
        assert!(text.starts_with(
            "! App /mail failed  on a17  for 6 min\n    stderr: no route\n    mesos why /mail\n    see "
        ));
        assert!(text.ends_with("docs/runbooks.md#an-app-crashes\n"), "{text}");
        let past = Problem { state: Problem::PAST.into(), happened: Some(1), runbook: "".into(), ..problem };
        assert_eq!(entry(&past, &[], false), "- App /mail failed  on a17  6 min ago\n");
    }
}
