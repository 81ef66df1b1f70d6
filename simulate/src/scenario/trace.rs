//! The trace format: CSV with a header and one job per line.
//!
//! ```text
//! submit,framework,tasks,durations,resources
//! 12.5,ads,100,300,cpus:1;mem:1024
//! 14,ads,3,300 310 20,cpus:1;mem:1024
//! ```
//!
//! `submit` and `durations` are in seconds. `durations` has either one value for all tasks, or one value per
//! task. Frameworks that the scenario does not define get default settings.

use std::collections::BTreeMap;
use std::path::Path;

use mesos_api::resources::{Quantities, Resources};
use mesos_table::{Row, Table, TableError};
use toml::Spanned;

use super::error::{self, InvalidLine};
use super::{Arrival, Durations, Framework, Jobs, Scenario, ScenarioError, mix, seconds};

/// The first line of a trace.
pub const HEADER: &str = "submit,framework,tasks,durations,resources";

/// Maximum tasks per job.
const TASKS_MAX: usize = 10_000_000;

/// One line of a trace.
#[derive(Clone, Debug, PartialEq)]
pub struct Job {
    /// The submission time, in seconds since the start of the run.
    pub submit: f64,
    /// The name of the submitting framework.
    pub framework: String,
    /// The run time of each task, in seconds.
    pub durations: Vec<f64>,
    /// The resources per task, such as `cpus:1;mem:1024`.
    pub resources: String,
}

/// Why a line of a trace is not a job.
#[derive(Debug, thiserror::Error)]
enum JobError {
    #[error("expected `{name}` in seconds, found `{text}`")]
    InvalidSeconds { name: String, text: String },
    #[error("expected the name of a framework, found nothing")]
    MissingFramework,
    #[error("expected 1 to {TASKS_MAX} tasks, found `{tasks}`")]
    InvalidTaskCount { tasks: String },
    #[error("expected 1 or {n_tasks} durations, found {found}")]
    DurationCount { n_tasks: usize, found: usize },
}

/// Reads the jobs of a trace, each with its line number. `text` is [decoded](mesos_table::decode).
pub(crate) fn read_jobs(text: &str) -> Result<Vec<(usize, Job)>, InvalidLine> {
    let invalid = |line: u64, message: &str| InvalidLine::in_line(text, line as usize, message);
    let table = Table::parse(text).map_err(|error| match error {
        TableError::Ragged { line, found, .. } => {
            invalid(line, &format!("expected the five fields {HEADER}, found {found}"))
        }
        TableError::OpenQuote(line) => invalid(line, "a quote is never closed"),
        error => invalid(1, &error.to_string()),
    });
    if !starts_with_header(text) {
        return Err(invalid(1, &format!("expected `{HEADER}`, with no title above it")));
    }
    let job = |row: Row| match Job::parse(&row.cells) {
        Ok(job) => Ok((row.line as usize, job)),
        Err(error) => Err(invalid(row.line, &error.to_string())),
    };
    table?.rows.into_iter().map(job).collect()
}

/// Returns whether the first row is [`HEADER`], with any separator and in any case.
pub(crate) fn starts_with_header(text: &str) -> bool {
    let first = text.lines().find(|line| line.contains(char::is_alphanumeric)).unwrap_or_default();
    Table::parse(first).is_ok_and(|table| table.columns.join(",").eq_ignore_ascii_case(HEADER))
}

impl Job {
    /// Takes the five cells of a row.
    fn parse(cells: &[String]) -> Result<Job, JobError> {
        let [submit, framework, tasks, durations, resources] = std::array::from_fn(|n| cells[n].trim());
        let number = |name: &str, text: &str| {
            let number = text.parse::<f64>().ok().filter(|it| it.is_finite() && *it >= 0.0);
            number.ok_or_else(|| JobError::InvalidSeconds { name: name.to_owned(), text: text.to_owned() })
        };
        if framework.is_empty() {
            return Err(JobError::MissingFramework);
        }
        let n_tasks = tasks.parse::<usize>().ok().filter(|n| (1..=TASKS_MAX).contains(n));
        let n_tasks = n_tasks.ok_or_else(|| JobError::InvalidTaskCount { tasks: tasks.to_owned() })?;
        let mut durations: Vec<f64> =
            durations.split_whitespace().map(|text| number("durations", text)).collect::<Result<_, _>>()?;
        if let [all] = durations[..] {
            durations = vec![all; n_tasks];
        }
        if durations.len() != n_tasks {
            return Err(JobError::DurationCount { n_tasks, found: durations.len() });
        }
        Ok(Job {
            submit: number("submit", submit)?,
            framework: framework.to_owned(),
            durations,
            resources: resources.to_owned(),
        })
    }
}

/// Formats the job as a trace line.
impl std::fmt::Display for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Job { submit, framework, durations, resources } = self;
        write!(f, "{submit},{framework},{},", durations.len())?;
        match durations.first() {
            Some(first) if durations.iter().all(|it| it == first) => write!(f, "{first}")?,
            _ => f.write_str(&durations.iter().map(f64::to_string).collect::<Vec<_>>().join(" "))?,
        }
        write!(f, ",{resources}")
    }
}

impl Scenario {
    /// Adds the jobs of a trace.
    pub(super) fn add_trace(&mut self, path: &Path) -> Result<(), ScenarioError> {
        let text = error::read_text(path)?;
        let largest: Vec<Quantities> =
            self.agents.iter().map(|it| it.resources.scalar_quantities()).collect();
        // The index of each framework, and of each job kind within a framework.
        let mut frameworks: BTreeMap<String, usize> = BTreeMap::new();
        let mut kinds: BTreeMap<(usize, String), usize> = BTreeMap::new();
        for (n, framework) in self.frameworks.iter().enumerate() {
            frameworks.insert(framework.name.get_ref().clone(), n);
        }
        for (line, job) in read_jobs(&text).map_err(|fault| fault.in_file(path))? {
            let misplaced = |message: &str| InvalidLine::in_line(&text, line, message).in_file(path);
            if let Err(error) = mesos_api::roles::validate(&job.framework) {
                return Err(misplaced(&format!("expected the name of a role as framework: {error}")));
            }
            let index = *frameworks.entry(job.framework.clone()).or_insert_with(|| {
                self.frameworks.push(Framework::plain(&job.framework));
                self.frameworks.len() - 1
            });
            let framework = &mut self.frameworks[index];
            let kind = match kinds.get(&(index, job.resources.clone())) {
                Some(kind) => *kind,
                None => {
                    let needs =
                        Resources::parse(&job.resources, "*").map_err(|it| misplaced(&it.to_string()))?;
                    let amounts = needs.scalar_quantities();
                    if !largest.iter().any(|agent| agent.contains(&amounts)) {
                        return Err(misplaced("expected a task that fits on an agent"));
                    }
                    framework.jobs.push(Jobs::of_trace(needs));
                    kinds.insert((index, job.resources.clone()), framework.jobs.len() - 1);
                    framework.jobs.len() - 1
                }
            };
            framework.traced.push(Arrival {
                at: seconds(job.submit),
                kind,
                n_tasks: job.durations.len() as u32,
                durations: Durations::Given(job.durations),
                seed: mix(self.seed, "trace", line as u64 - 1),
            });
        }
        Ok(())
    }
}

impl Framework {
    /// A framework with default settings.
    fn plain(name: &str) -> Framework {
        Framework {
            name: Spanned::new(0..0, name.to_owned()),
            copies: None,
            role: None,
            weight: None,
            priority: None,
            guarantee: None,
            limit: None,
            refuse: super::five_seconds(),
            jobs: Vec::new(),
            traced: Vec::new(),
        }
    }
}
