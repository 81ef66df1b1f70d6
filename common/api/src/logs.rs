//! `GET /logs`: the last lines of a stack, a service, a job or a task, merged by time.
//!
//! The master chooses the tasks, and each agent searches the files of its own (`/files/search`), so only matches travel.

use std::collections::BTreeMap;

use libprocess::quoted;
use serde::{Deserialize, Serialize};

/// The most lines that a response has.
pub const LINES_MAX: usize = 1000;
const LINES_DEFAULT: usize = 100;
/// In bytes.
const SEARCH_MAX: usize = 1000;

/// Whose logs or usage a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// `stack=/shop`
    Stack(String),
    /// `service=/shop/web`
    Service(String),
    /// `job=12`, or `job=12_3` for one task of a sweep.
    Job(u64, Option<u32>),
    /// `task=ID`, optionally with `framework=ID`, because a task's ID is unique only within its framework.
    Task(String, Option<String>),
}

/// Why a query string is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages document the variants")]
pub enum QueryError {
    #[error("expected exactly one of the parameters `stack`, `service`, `job` and `task`")]
    Subject,
    #[error("the parameter `{}` is not supported", quoted(.0))]
    Unknown(String),
    #[error("the parameter `{0}` must be {1}")]
    Value(&'static str, &'static str),
}

impl Subject {
    /// Parses the parameters of a request, which may also have those in `others`.
    ///
    /// # Errors
    /// [`QueryError`] unless they name one subject, and nothing unknown.
    pub fn parse(query: &BTreeMap<String, String>, others: &[&str]) -> Result<Subject, QueryError> {
        let mut subjects = Vec::new();
        for (name, value) in query {
            subjects.push(match name.as_str() {
                "stack" | "service" if !value.starts_with('/') => {
                    let name = if name == "stack" { "stack" } else { "service" };
                    return Err(QueryError::Value(name, "an ID such as /shop/web"));
                }
                "stack" => Subject::Stack(value.clone()),
                "service" => Subject::Service(value.clone()),
                "job" => Subject::job(value).ok_or(QueryError::Value("job", "an ID such as 12 or 12_3"))?,
                "task" => Subject::Task(value.clone(), query.get("framework").cloned()),
                "framework" if query.contains_key("task") => continue,
                _ if others.contains(&name.as_str()) => continue,
                _ => return Err(QueryError::Unknown(name.clone())),
            });
        }
        subjects.pop().filter(|_| subjects.is_empty()).ok_or(QueryError::Subject)
    }

    fn job(text: &str) -> Option<Subject> {
        Some(match text.split_once('_') {
            Some((id, index)) => Subject::Job(id.parse().ok()?, Some(index.parse().ok()?)),
            None => Subject::Job(text.parse().ok()?, None),
        })
    }
}

/// One of the two outputs of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Stream {
    /// File descriptor 1.
    Stdout,
    /// File descriptor 2.
    Stderr,
}

/// Which lines a request asks for.
#[derive(Clone, Debug, PartialEq)]
pub struct LineFilter {
    /// A text that the lines contain, in lower case. Case is ignored for ASCII letters.
    pub search: String,
    /// `None` selects both.
    pub stream: Option<Stream>,
    /// In Unix seconds. Lines without a time always pass.
    pub since: Option<f64>,
    /// The number of lines, from the end. At most [`LINES_MAX`].
    pub limit: usize,
}

impl LineFilter {
    /// The names of its parameters.
    pub const PARAMETERS: [&str; 4] = ["search", "stream", "since", "limit"];

    /// Reads its [parameters](Self::PARAMETERS), and ignores the others.
    ///
    /// # Errors
    /// [`QueryError::Value`].
    pub fn parse(query: &BTreeMap<String, String>) -> Result<LineFilter, QueryError> {
        let search = query.get("search").map(|it| it.to_ascii_lowercase()).unwrap_or_default();
        if search.len() > SEARCH_MAX || search.contains('\n') {
            return Err(QueryError::Value("search", "one line of at most 1000 bytes"));
        }
        let stream = query.get("stream").map(|it| match it.as_str() {
            "stdout" => Ok(Stream::Stdout),
            "stderr" => Ok(Stream::Stderr),
            _ => Err(QueryError::Value("stream", "stdout or stderr")),
        });
        let since = query.get("since").map(|it| {
            it.parse()
                .ok()
                .filter(|it: &f64| it.is_finite())
                .ok_or(QueryError::Value("since", "in Unix seconds"))
        });
        let limit = query.get("limit").map_or(Some(LINES_DEFAULT), |it| it.parse().ok());
        let limit =
            limit.filter(|it| *it <= LINES_MAX).ok_or(QueryError::Value("limit", "from 0 to 1000"))?;
        Ok(LineFilter { search, stream: stream.transpose()?, since: since.transpose()?, limit })
    }
}

/// The last lines that match.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Logs {
    /// Oldest first.
    pub lines: Vec<LogLine>,
    /// Whether earlier lines match too.
    pub has_more: bool,
    /// What has been deleted, or was beyond a limit of the search. For display.
    pub warnings: Vec<String>,
    /// What could not be read, such as the logs on an agent that does not answer. For display.
    pub errors: Vec<String>,
}

/// A line of output.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct LogLine {
    /// When it was written, in Unix seconds by the agent's clock.
    pub time: Option<f64>,
    /// A short name of what wrote it: `web-1f3c9a.2` for an instance, and `12_3` for a task of a job.
    pub source: String,
    /// Where it was written to.
    pub stream: Stream,
    /// Without its line break. Of a long line, only about 4 KiB around the match.
    pub text: String,
}

impl Logs {
    /// Orders the lines by time, and keeps the last `limit`. Lines without a time keep their order.
    pub fn truncate(&mut self, limit: usize) {
        self.lines.sort_by(|one, other| one.time.unwrap_or(0.0).total_cmp(&other.time.unwrap_or(0.0)));
        let excess = self.lines.len().saturating_sub(limit);
        self.has_more |= excess > 0;
        self.lines.drain(..excess);
    }
}

/// Returns the [`LogLine::source`] of a task, which belongs to `service` if it is an instance.
///
/// ```
/// let id = "shop_web.instance-1f3c9ab2-77de-4d61-9e0f-000000000000._app.2";
/// assert_eq!(mesos_api::logs::source(Some("/shop/web"), id), "web-1f3c9a.2");
/// ```
pub fn source(service: Option<&str>, task_id: &str) -> String {
    let short = || {
        let (name, (_, instance)) = (service?.rsplit('/').next()?, task_id.split_once(".instance-")?);
        Some(format!("{name}-{}.{}", instance.get(..6)?, instance.rsplit('.').next()?))
    };
    short().unwrap_or_else(|| task_id.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_names_one_subject_and_nothing_unknown() {
        let parse = |text: &str| {
            let pairs = text.split('&').filter_map(|it| it.split_once('='));
            Subject::parse(
                &pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
                &["limit"],
            )
        };
        assert_eq!(parse("job=12_3&limit=1"), Ok(Subject::Job(12, Some(3))));
        assert_eq!(parse("task=a&framework=f"), Ok(Subject::Task("a".into(), Some("f".into()))));
        assert_eq!(
            [parse(""), parse("job=1&stack=/a")],
            [Err(QueryError::Subject), Err(QueryError::Subject)]
        );
        assert_eq!(parse("stack=/a&path=/etc"), Err(QueryError::Unknown("path".into())));
        assert!(parse("service=web").is_err() && parse("job=12_[1-2]").is_err());
    }
}
