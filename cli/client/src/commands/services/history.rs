//! The revisions of a stack.

use mesos_services_api::stacks::{Action, Cause, RevisionState, RevisionSummary, StackStatus};

use super::api::Services;
use crate::output::{Rows, now, print, span};

/// Prints the file that a revision was deployed from, or else its specs.
pub(crate) fn print_revision(
    services: &Services,
    id: &str,
    revision: u64,
    is_json: bool,
) -> anyhow::Result<()> {
    let specs = services.specs(id, Some(revision))?;
    match specs.source.filter(|_| !is_json) {
        Some(source) => print(&source),
        None => print(&format!("{:#}\n", serde_json::json!(Vec::from_iter(specs.services.values())))),
    };
    Ok(())
}

/// Formats the last `n` revisions, newest first.
pub(super) fn table(status: &StackStatus, n: usize) -> String {
    let rows: Vec<_> = status.history.iter().rev().take(n).map(|it| row(&status.id, it)).collect();
    let heads = vec![
        ("REVISION", true),
        ("AGE", false),
        ("BY", false),
        ("CAUSE", false),
        ("CHANGED", false),
        ("RESULT", false),
    ];
    Rows::new(heads, true).lines(&rows)
}

fn row(stack: &str, revision: &RevisionSummary) -> Vec<String> {
    let cause = match revision.cause {
        Cause::AutomaticRollback(to) => format!("rollback to {to}"),
        cause => format!("{cause:?}").to_lowercase(),
    };
    let changed = revision.changes.iter().map(|(id, action)| {
        let name = id.strip_prefix(stack).and_then(|it| it.strip_prefix('/')).unwrap_or(id);
        let mark = match action {
            Action::Create => "+",
            Action::Remove => "-",
            _ => "",
        };
        format!("{mark}{name}")
    });
    let result = match &revision.state {
        RevisionState::Deploying => "deploying".to_owned(),
        RevisionState::Good => "good".to_owned(),
        RevisionState::Superseded => "superseded".to_owned(),
        RevisionState::RolledBack(failure) => format!("rolled back: {failure}"),
        RevisionState::Failed(failure, _) => format!("failed: {failure}"),
    };
    vec![
        revision.number.to_string(),
        span(now() - revision.at.0 as f64 / 1000.0),
        revision.author.clone().unwrap_or_else(|| "–".to_owned()),
        cause,
        changed.collect::<Vec<_>>().join(" "),
        result,
    ]
}
