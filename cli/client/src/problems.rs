//! Fetches and formats the master's problems, for `mesos status` and `mesos why`.

use mesos_api::logs::Logs;
use mesos_api::views::ProblemRow;

use crate::client::{Client, with_query};
use crate::output::{now, span};

/// The number of problems whose stderr is shown.
const WITH_STDERR_MAX: usize = 5;
const STDERR_LINES: usize = 5;
/// In characters. Longer lines are truncated.
const LINE_MAX: usize = 300;

pub(crate) type Problem = ProblemRow<'static>;

/// Returns the conditions of one service.
pub(crate) fn conditions_of(client: &Client, service: &str) -> anyhow::Result<Vec<Problem>> {
    client.rows("conditions", &format!("service:\"={service}\""))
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
        if let Some(task) = problem.task_id.as_ref().filter(|_| n_left > 0 && problem.state != Problem::PAST)
        {
            // The problem stands even without its stderr. Wait for at most one timeout.
            (stderr, n_left) = stderr_of(client, task, problem.framework_id.as_deref())
                .map_or((stderr, 0), |it| (it, n_left - 1));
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

/// Returns the last lines of a task's stderr.
pub(crate) fn stderr_of(client: &Client, task: &str, framework: Option<&str>) -> anyhow::Result<Vec<String>> {
    let limit = STDERR_LINES.to_string();
    let mut query = vec![("task", task), ("stream", "stderr"), ("limit", &limit)];
    query.extend(framework.map(|it| ("framework", it)));
    let Logs { lines, errors, .. } = client.get_json(&with_query("/logs", &query))?;
    anyhow::ensure!(errors.is_empty(), "{}", errors.join("; "));
    Ok(lines.iter().map(|it| it.text.chars().take(LINE_MAX).collect()).collect())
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
            what: "Service /mail failed".into(),
            detail: Some("on a17".into()),
            since: Some(now() - 360.0),
            command: "mesos why /mail".into(),
            runbook: "runbooks.md#a-service-crashes".into(),
            ..Problem::default()
        };
        let text = entry(&problem, &["no route".to_owned()], true);
        assert!(text.starts_with(
            "! Service /mail failed  on a17  for 6 min\n    stderr: no route\n    mesos why /mail\n    see "
        ));
        assert!(text.ends_with("docs/runbooks.md#a-service-crashes\n"), "{text}");
        let past = Problem { state: Problem::PAST.into(), happened: Some(1), runbook: "".into(), ..problem };
        assert_eq!(entry(&past, &[], false), "- Service /mail failed  on a17  6 min ago\n");
    }
}
