//! The flags that make a job an array.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::{ArgAction, Args};
use mesos_batch_api::{IndexSet, Parameter, Sweep};
use mesos_table::Table;

use crate::error::CommandError;

/// The queue stores no more for one job.
const FILE_BYTES_MAX: u64 = 8 << 20;

#[derive(Args, Debug, Clone)]
pub(super) struct SweepFlags {
    /// Run once for each index: 1-100, 0-30:10 or 1,5,9-12. With --lines, --table or --grid, selects among their tasks.
    #[arg(long = "array", value_name = "NUMBERS", value_parser = array)]
    array: Option<IndexSet>,
    /// Run once for each non-empty line of this file, which replaces {}. `-` is stdin.
    #[arg(long = "lines", value_name = "FILE")]
    lines: Option<PathBuf>,
    /// Run once for each row of this CSV or TSV file. Its first row names the columns, and each cell replaces {COLUMN}. `-` is stdin.
    #[arg(long = "table", value_name = "FILE")]
    table: Option<PathBuf>,
    /// Run once for each value, which replaces {NAME}. Repeat the flag to run all combinations.
    #[arg(long = "grid", value_name = "NAME=VALUE,…", action = ArgAction::Append, value_parser = parameter)]
    grid: Vec<Parameter>,
}

#[derive(Debug, thiserror::Error)]
enum ParameterError {
    #[error("expected a name of letters, digits, `_` and `-`, and its values, such as rate=0.1,0.01")]
    Syntax,
    #[error(
        "`{0}` is one value, not a range; list the values, as in seed=$(seq -s, 1 10), or use --array or --table"
    )]
    Range(String),
    #[error(
        "`{0}` has an open bracket, because each comma ends a value; put values with commas into a --table"
    )]
    OpenBracket(String),
}

fn parameter(text: &str) -> Result<Parameter, ParameterError> {
    let (name, values) = text.split_once('=').ok_or(ParameterError::Syntax)?;
    if name.is_empty() || values.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_-".contains(c))
    {
        return Err(ParameterError::Syntax);
    }
    if values.parse::<IndexSet>().is_ok_and(|range| range.len() > 1) && !values.contains(',') {
        return Err(ParameterError::Range(values.to_owned()));
    }
    let is_open =
        |value: &&str| value.matches(['[', '(', '{']).count() > value.matches([']', ')', '}']).count();
    if let Some(value) = values.split(',').find(is_open) {
        return Err(ParameterError::OpenBracket(value.to_owned()));
    }
    Ok(Parameter::new(name, values.split(',').map(str::to_owned).collect()))
}

fn array(text: &str) -> anyhow::Result<IndexSet> {
    if let Some((indices, limit)) = text.split_once('%') {
        bail!("pass the limit separately: --array={indices} --at-once={limit}");
    }
    Ok(text.parse()?)
}

fn read_text(flag: &str, path: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    let read = match path.to_str() {
        Some("-") => std::io::stdin().take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes),
        _ => std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)),
    };
    read.with_context(|| format!("{flag}: cannot read {}", path.display()))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        bail!(invalid(flag, path, format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20)));
    }
    Ok(mesos_table::decode(&bytes).map_err(|error| invalid(flag, path, error))?)
}

fn invalid(flag: &str, path: &Path, why: impl std::fmt::Display) -> CommandError {
    CommandError::Usage(format!("{flag}={}: {why}", path.display()))
}

fn read_lines(path: &Path) -> anyhow::Result<Parameter> {
    let text = read_text("--lines", path)?;
    let values = Vec::from_iter(text.lines().filter(|line| !line.trim().is_empty()).map(str::to_owned));
    if values.is_empty() {
        bail!(invalid("--lines", path, "the file has no lines"));
    }
    Ok(Parameter::new("", values))
}

/// A column without a name, such as the index that pandas writes, is no parameter.
fn read_table(path: &Path) -> anyhow::Result<Vec<Parameter>> {
    let table =
        Table::parse(&read_text("--table", path)?).map_err(|error| invalid("--table", path, error))?;
    if table.rows.is_empty() {
        bail!(invalid("--table", path, "it has no row below the first, which names the columns"));
    }
    let mut columns = Vec::<Parameter>::new();
    for (position, name) in table.columns.iter().enumerate().filter(|(_, name)| !name.is_empty()) {
        if name == "#" {
            continue;
        }
        let values = table.rows.iter().map(|row| row.cells[position].clone()).collect();
        columns.push(Parameter { name: name.clone(), values, is_zipped: !columns.is_empty() });
    }
    Ok(columns)
}

impl SweepFlags {
    /// Adds the parameters to `sweep`, and checks them against the command.
    pub(super) fn fill(&self, sweep: &mut Sweep, argv: &[String]) -> anyhow::Result<()> {
        let lines = self.lines.as_deref().map(read_lines).transpose()?;
        let columns = self.table.as_deref().map(read_table).transpose()?.unwrap_or_default();
        // All values of an unused parameter would run the same command.
        if let Some(path) = &self.table
            && !columns.iter().any(|column| sweep.uses(argv, &column.name))
        {
            let names =
                Vec::from_iter(columns.iter().map(|column| format!("`{{{}}}`", column.name))).join(", ");
            let why = format!(
                "the command uses none of its columns, which are {names}. The first row must name them, with no title above it"
            );
            bail!(invalid("--table", path, why));
        }
        let unused = lines.iter().chain(&self.grid).find(|parameter| !sweep.uses(argv, &parameter.name));
        let unused =
            unused.map(|parameter| format!("{{{}}} must occur in the command or in --env", parameter.name));
        sweep.parameters = lines.into_iter().chain(columns).chain(self.grid.clone()).collect();
        let mut names = BTreeSet::new();
        for Parameter { name, .. } in &sweep.parameters {
            if !names.insert(name) {
                bail!(CommandError::Usage(format!(
                    "`{name}` is given twice; list its values in one --grid, or in one column"
                )));
            }
        }
        if self.array.is_some() || !sweep.parameters.is_empty() {
            sweep.bind_command(argv).map_err(|error| CommandError::Usage(error.to_string()))?;
        }
        unused.map_or(Ok(()), |why| Err(CommandError::Usage(why).into()))
    }

    /// Returns `--array`.
    pub(super) fn selected(&self) -> Option<&IndexSet> {
        self.array.as_ref()
    }

    /// Returns the paths of the files with the values, relative to `root`, if they are below it.
    pub(super) fn files(&self, root: &Path) -> Vec<PathBuf> {
        let relative = |path: &PathBuf| Some(path.canonicalize().ok()?.strip_prefix(root).ok()?.to_owned());
        self.lines.iter().chain(&self.table).filter_map(relative).collect()
    }

    /// Returns all indices of the array before it is numbered, or `None` for a single job.
    pub(super) fn all_indices(&self, sweep: &Sweep) -> Result<Option<IndexSet>, CommandError> {
        match &self.array {
            Some(array) if array.is_empty() => {
                Err(CommandError::Usage("--array needs indices, such as 1-100".to_owned()))
            }
            Some(array) => Ok(Some(array.clone())),
            None if sweep.parameters.is_empty() => Ok(None),
            None if sweep.n_combinations().is_some() => Ok(Some(sweep.indices())),
            None => {
                Err(CommandError::Usage(format!("--grid: there are more than {} combinations", u32::MAX)))
            }
        }
    }

    /// Returns the indices that are asked for, once the tasks have their numbers.
    pub(super) fn indices(&self, sweep: &Sweep) -> Result<Option<IndexSet>, CommandError> {
        let all = sweep.indices();
        match self.all_indices(sweep)? {
            Some(asked) if !sweep.parameters.is_empty() && !asked.difference(&all).is_empty() => {
                Err(CommandError::Usage(format!("--array: the tasks of this sweep are {all}")))
            }
            asked => Ok(asked),
        }
    }
}
