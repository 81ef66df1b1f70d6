//! The findings of the check. Equal findings of several daemons or tasks are merged.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// How many names a finding lists before it only counts the rest.
const NAMES_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    /// A daemon would not start, or a task would fail.
    Blocker,
    /// The check could not tell.
    Unchecked,
    /// It carries over, if the operator follows the advice.
    Note,
}

/// What a finding is about, by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Master(String),
    Agent(String),
    Framework(String),
    Task { framework: String, task: String },
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Master(name) => write!(f, "master {name}"),
            Subject::Agent(name) => write!(f, "agent {name}"),
            Subject::Framework(name) => write!(f, "framework {name}"),
            Subject::Task { framework, task } => write!(f, "task {task} of {framework}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Finding {
    pub(super) severity: Severity,
    pub(super) problem: String,
    pub(super) advice: String,
}

#[derive(Default)]
pub(super) struct Report {
    findings: BTreeMap<Finding, BTreeSet<Subject>>,
}

impl Report {
    pub(super) fn add(&mut self, severity: Severity, problem: &str, advice: &str, subject: &Subject) {
        self.insert(Finding { severity, problem: problem.to_owned(), advice: advice.to_owned() }, subject);
    }

    pub(super) fn insert(&mut self, finding: Finding, subject: &Subject) {
        self.findings.entry(finding).or_default().insert(subject.clone());
    }

    /// Returns whether everything was checked, and nothing blocks the migration.
    pub(super) fn is_clear(&self) -> bool {
        self.findings.keys().all(|it| it.severity == Severity::Note)
    }
}

/// Joins names with commas, and counts those beyond [`NAMES_MAX`].
pub(super) fn listed(names: impl IntoIterator<Item = impl ToString>) -> String {
    let mut names = names.into_iter();
    let first = names.by_ref().take(NAMES_MAX).map(|it| it.to_string()).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => first,
        n_more => format!("{first} and {n_more} more"),
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (Finding { severity, problem, advice }, subjects) in &self.findings {
            let label = match severity {
                Severity::Blocker => "blocker",
                Severity::Unchecked => "unchecked",
                Severity::Note => "note",
            };
            let subjects = listed(subjects);
            writeln!(f, "{label}: {problem}\n  where: {subjects}\n  what to do: {advice}\n")?;
        }
        let count = |severity| self.findings.keys().filter(|it| it.severity == severity).count();
        let [blockers, unchecked, notes] =
            [Severity::Blocker, Severity::Unchecked, Severity::Note].map(count);
        writeln!(f, "blockers: {blockers}, unchecked: {unchecked}, notes: {notes}. Nothing was changed.")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_findings_are_merged_and_blockers_come_first() {
        let mut report = Report::default();
        (10..22).for_each(|n| report.add(Severity::Note, "Old", "Wait.", &Subject::Agent(format!("a{n}"))));
        assert!(report.is_clear());
        report.add(Severity::Blocker, "Bad", "Fix it.", &Subject::Framework("spark".to_owned()));
        assert!(!report.is_clear());
        let text = report.to_string();
        assert!(
            text.starts_with("blocker: Bad\n  where: framework spark\n  what to do: Fix it.\n\nnote: Old\n"),
            "{text}"
        );
        assert!(text.contains("agent a19 and 2 more\n"), "{text}");
        assert!(text.ends_with("blockers: 1, unchecked: 0, notes: 1. Nothing was changed.\n"), "{text}");
    }
}
