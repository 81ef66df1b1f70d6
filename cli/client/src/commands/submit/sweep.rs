//! The flags that make a job an array.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::{ArgAction, Args};
use mesos_batch_api::{IndexSet, Parameter, Sweep};

use crate::error::CommandError;

#[derive(Args, Debug, Clone)]
pub(super) struct SweepFlags {
    /// Run once for each index: 1-100, 0-30:10 or 1,5,9-12. With --lines or --grid, selects among their tasks.
    #[arg(long = "array", value_name = "NUMBERS", value_parser = array)]
    array: Option<IndexSet>,
    /// Run once for each non-empty line of this file, which replaces {}. `-` is stdin.
    #[arg(long = "lines", value_name = "FILE")]
    lines: Option<PathBuf>,
    /// Run once for each value, which replaces {NAME}. Repeat the flag to run all combinations.
    #[arg(long = "grid", value_name = "NAME=VALUE,…", action = ArgAction::Append, value_parser = parameter)]
    grid: Vec<Parameter>,
}

#[derive(Debug, thiserror::Error)]
#[error("expected a name of letters, digits, `_` and `-`, and its values, such as rate=0.1,0.01")]
struct ParameterError;

fn parameter(text: &str) -> Result<Parameter, ParameterError> {
    let (name, values) = text.split_once('=').ok_or(ParameterError)?;
    if name.is_empty() || values.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_-".contains(c))
    {
        return Err(ParameterError);
    }
    Ok(Parameter { name: name.to_owned(), values: values.split(',').map(str::to_owned).collect() })
}

fn array(text: &str) -> anyhow::Result<IndexSet> {
    if let Some((indices, limit)) = text.split_once('%') {
        bail!("pass the limit separately: --array={indices} --at-once={limit}");
    }
    Ok(text.parse()?)
}

fn read_lines(path: &Path) -> anyhow::Result<Parameter> {
    let text = match path.to_str() {
        Some("-") => std::io::read_to_string(std::io::stdin()),
        _ => std::fs::read_to_string(path),
    };
    let text = text.with_context(|| format!("--lines: cannot read {}", path.display()))?;
    let values = text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();
    Ok(Parameter { name: String::new(), values })
}

impl SweepFlags {
    /// Fails unless each parameter occurs in `templates`, because all its values would run the same command.
    pub(super) fn parameters(&self, templates: &[&String]) -> anyhow::Result<Vec<Parameter>> {
        let lines = self.lines.as_deref().map(read_lines).transpose()?;
        let parameters: Vec<_> = lines.into_iter().chain(self.grid.clone()).collect();
        let mut names = BTreeSet::new();
        for Parameter { name, .. } in &parameters {
            if !names.insert(name) {
                bail!(CommandError::Usage(format!(
                    "--grid: `{name}` is given twice; list its values in one flag"
                )));
            }
            let placeholder = format!("{{{name}}}");
            let is_used =
                |text: &&String| text.match_indices(&placeholder).any(|(at, _)| !text[..at].ends_with('$'));
            if !templates.iter().any(is_used) {
                bail!(CommandError::Usage(format!("{placeholder} must occur in the command or in --env")));
            }
        }
        Ok(parameters)
    }

    /// Returns the indices of the array, or `None` for a single job.
    pub(super) fn indices(&self, sweep: &Sweep) -> Result<Option<IndexSet>, CommandError> {
        let why = match (&self.array, sweep.n_combinations()) {
            (Some(array), _) if array.is_empty() => "--array needs indices, such as 1-100".to_owned(),
            (array, _) if sweep.parameters.is_empty() => return Ok(array.clone()),
            (_, None) => format!("--grid: there are more than {} combinations", u32::MAX),
            (_, Some(0)) => "--lines: the file has no lines".to_owned(),
            (Some(array), Some(n)) if array.contains(0) || array.last() > Some(n) => {
                format!("--array: the tasks of this sweep are 1-{n}")
            }
            (array, Some(n)) => return Ok(Some(array.clone().unwrap_or_else(|| (1..=n).into()))),
        };
        Err(CommandError::Usage(why))
    }
}
