//! Converts published cluster traces to scenarios.
//!
//! Files are recognized by their columns, so the files of a trace can be given in any order. Files named
//! `*.gz` are decompressed.

mod alibaba;
mod google;
mod swim;
mod tasks;

use std::io::{BufRead, BufReader};
use std::path::Path;

use tasks::Tasks;

use crate::scenario::trace::Job;
use crate::scenario::{InvalidLine, ScenarioError};

/// The format of a published trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Google's cluster data of 2011: task_events and machine_events.
    #[value(name = "google-2011")]
    Google2011,
    /// Google's cluster data of 2019, exported as JSON Lines: instance_events and machine_events.
    #[value(name = "google-2019")]
    Google2019,
    /// Alibaba's cluster trace of 2018: batch_task and machine_meta.
    #[value(name = "alibaba-2018")]
    Alibaba2018,
    /// Alibaba's GPU trace of 2023: the pod list and the node list.
    #[value(name = "alibaba-gpu-2023")]
    AlibabaGpu2023,
    /// SWIM's samples or full traces of Hadoop jobs at Facebook.
    #[value(name = "swim")]
    Swim,
}

/// Parameters that a trace does not specify.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Sizes {
    /// CPUs of the largest machine, for traces with normalized resources.
    #[arg(long = "cpus", value_name = "CPUS", default_value_t = 64)]
    pub cpus: u32,
    /// Memory of the largest machine, in MB.
    #[arg(long = "mem", value_name = "MB", default_value_t = 262_144)]
    pub mem: u32,
    /// SWIM: input size per task, in MB.
    #[arg(long = "block", value_name = "MB", default_value_t = 128)]
    pub block: u32,
    /// SWIM: read throughput per task, in MB/s.
    #[arg(long = "rate", value_name = "MB/s", default_value_t = 20)]
    pub rate: u32,
}

/// A parsed trace.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConvertedTrace {
    /// The machines, as a count and the resources of each size.
    pub agents: Vec<(u32, String)>,
    /// The jobs, in order of submission.
    pub jobs: Vec<Job>,
    /// The number of tasks skipped because they do not both start and finish in these files.
    pub n_incomplete: usize,
}

/// Why a line of a published trace cannot be converted.
#[derive(Debug, thiserror::Error)]
enum LineError {
    #[error("expected a number as `{name}` in column {column}, found `{text}`")]
    InvalidNumber { name: String, column: usize, text: String },
    #[error("expected {expected}, found {found}")]
    ColumnCount { expected: &'static str, found: usize },
    #[error("expected an event type from 0 to 8, found {kind}")]
    UnknownEventType2011 { kind: f64 },
    #[error("expected a type from 0 to 10, found {kind}")]
    UnknownEventType2019 { kind: i64 },
    #[error("expected a JSON object: {source}")]
    Json { source: serde_json::Error },
    #[error("expected a number `{name}`")]
    MissingNumber { name: String },
}

/// A parser for one line of a trace.
type ReadLine = fn(&mut Tasks, &str, Sizes) -> Result<(), LineError>;

/// Parses the files of a trace.
///
/// # Errors
///
/// Fails if a file cannot be read, or a line does not match `format`.
pub fn convert(
    format: Format,
    files: &[impl AsRef<Path>],
    sizes: Sizes,
) -> Result<ConvertedTrace, ScenarioError> {
    let read: ReadLine = match format {
        Format::Google2011 => google::line_2011,
        Format::Google2019 => google::line_2019,
        Format::Alibaba2018 => alibaba::line_2018,
        Format::AlibabaGpu2023 => alibaba::line_gpu_2023,
        Format::Swim => swim::line,
    };
    let mut tasks = Tasks::default();
    for path in files {
        for_each_line(path.as_ref(), |line| read(&mut tasks, line, sizes))?;
    }
    Ok(tasks.converted())
}

/// Calls `read` with each line that is not blank. Decompresses a `.gz` file.
fn for_each_line<E: std::error::Error>(
    path: &Path,
    mut read: impl FnMut(&str) -> Result<(), E>,
) -> Result<(), ScenarioError> {
    let failed = |source| ScenarioError::Read { path: path.to_owned(), source };
    let file = crate::scenario::open(path).map_err(failed)?;
    for (n, line) in BufReader::new(file).lines().enumerate() {
        let line = line.map_err(failed)?;
        if !line.trim().is_empty() {
            read(&line).map_err(|error| InvalidLine::at(n + 1, &line, &error.to_string()).in_file(path))?;
        }
    }
    Ok(())
}

/// The columns of a line.
struct Fields<'a>(Vec<&'a str>);

impl<'a> Fields<'a> {
    fn new(line: &'a str, separator: char) -> Fields<'a> {
        Fields(line.split(separator).map(|field| field.trim().trim_matches('"')).collect())
    }

    fn len(&self) -> usize {
        self.0.len()
    }

    fn text(&self, n: usize) -> &'a str {
        self.0.get(n).copied().unwrap_or_default()
    }

    fn number(&self, n: usize, name: &str) -> Result<f64, LineError> {
        let text = self.text(n);
        let number = text.parse::<f64>().ok().filter(|it| it.is_finite());
        number.ok_or_else(|| LineError::InvalidNumber {
            name: name.to_owned(),
            column: n + 1,
            text: text.to_owned(),
        })
    }

    /// Parses an optional numeric column.
    fn some_number(&self, n: usize, name: &str) -> Result<Option<f64>, LineError> {
        if self.text(n).is_empty() { Ok(None) } else { self.number(n, name).map(Some) }
    }
}

/// Formats CPUs and memory as a resource string, raised to the minimum that Mesos offers.
fn resources(cpus: f64, mem: f64) -> String {
    let (cpus, mem) = ((cpus.max(0.01) * 100.0).round() / 100.0, mem.max(32.0).round());
    format!("cpus:{cpus};mem:{mem}")
}
