//! Identifiers of jobs and array tasks.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::IndexSet;

/// Identifies a job. IDs start at 1, increase, and are never reused.
pub type JobId = u64;

/// Selects a whole job (`12`), or some tasks of an array (`12_3`, `12_[4-5]`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobRef {
    /// The job's ID, or the [raw ID](crate::JobRow::raw_id) of an array task.
    pub id: JobId,
    /// `None` selects the whole job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub indices: Option<IndexSet>,
}

/// A text is not a [`JobRef`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a job ID; expected for example 12, 12_3 or 12_[4-5]")]
pub struct JobRefError(String);

impl From<JobId> for JobRef {
    fn from(id: JobId) -> JobRef {
        JobRef { id, indices: None }
    }
}

impl FromStr for JobRef {
    type Err = JobRefError;

    fn from_str(text: &str) -> Result<JobRef, JobRefError> {
        let parse = || {
            let Some((id, indices)) = text.split_once('_') else {
                return Some(text.parse::<JobId>().ok()?.into());
            };
            let indices = match indices.strip_prefix('[') {
                // `squeue` prints the array's limit too: `12_[0-9%2]`.
                Some(list) => list.strip_suffix(']')?.split('%').next()?,
                None => indices,
            };
            let indices = indices.parse().ok().filter(|it: &IndexSet| !it.is_empty())?;
            Some(JobRef { id: id.parse().ok()?, indices: Some(indices) })
        };
        parse().ok_or_else(|| JobRefError(text.to_owned()))
    }
}

impl fmt::Display for JobRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.indices {
            None => write!(f, "{}", self.id),
            Some(index) if index.len() == 1 => write!(f, "{}_{index}", self.id),
            Some(indices) => write!(f, "{}_[{indices}]", self.id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_round_trip() {
        for text in ["12", "12_3", "12_[4-5,9]"] {
            assert_eq!(text.parse::<JobRef>().unwrap().to_string(), text);
        }
        for text in ["", "x", "12_", "12_[]", "12_[4", "-1"] {
            assert!(text.parse::<JobRef>().is_err(), "{text}");
        }
    }
}
