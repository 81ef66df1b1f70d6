//! Asks the master what a name stands for. See [`mesos_api::names`].

use std::time::Duration;

use anyhow::bail;
use mesos_api::names::{Kind, Lookup, NameError, Object};

use crate::client::{Client, with_query};
use crate::error::{CommandError, is_missing};
use crate::poll::{INTERVAL, poll};
use crate::task_io::sandbox;

/// Before a colon, these select objects of Mesos itself.
const MESOS_PREFIXES: [&str; 4] = ["agent", "framework", "role", "task"];
/// How long a lookup waits for a scheduler that is starting.
pub(crate) const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the name of a job counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// In the directory that it was submitted from.
    Here,
    /// For commands that change nothing.
    Anywhere,
}

/// Returns the object of one of these `kinds` that `word` stands for.
pub(crate) fn resolve(client: &Client, word: &str, kinds: &[Kind]) -> anyhow::Result<Object> {
    resolve_in(Scope::Here, client, word, kinds)
}

pub(crate) fn resolve_in(
    scope: Scope,
    client: &Client,
    word: &str,
    kinds: &[Kind],
) -> anyhow::Result<Object> {
    let result = ask(scope, client, word, kinds);
    if result.as_ref().is_err_and(is_missing)
        && let Ok([task]) = sandbox::tasks(client, word).as_deref()
        && task.id == word
    {
        let owner = task.service.as_ref().map(|it| format!(" of the service {it}")).unwrap_or_default();
        bail!(CommandError::Usage(format!(
            "`{word}` is a task{owner}, and this command takes no single task"
        )));
    }
    result
}

/// Resolves all words before anything is changed.
pub(crate) fn resolve_all(client: &Client, words: &[String], kinds: &[Kind]) -> anyhow::Result<Vec<Object>> {
    words.iter().map(|word| resolve(client, word, kinds)).collect()
}

/// Like [`resolve_in`], for commands that also take Mesos's own objects. Returns `None` if `word` may be one of those.
pub(crate) fn find(
    scope: Scope,
    client: &Client,
    word: &str,
    kinds: &[Kind],
) -> anyhow::Result<Option<Object>> {
    if word.split_once(':').is_some_and(|(prefix, _)| MESOS_PREFIXES.contains(&prefix)) {
        return Ok(None);
    }
    match ask(scope, client, word, kinds) {
        // `service:` is also a filter of tasks, which outlive their service.
        Err(error) if word.starts_with("job:") || word.starts_with("stack:") => Err(error),
        // A client may view tasks without having access to the schedulers.
        Err(error)
            if is_missing(&error) || matches!(error.downcast_ref(), Some(CommandError::NotAllowed(_))) =>
        {
            Ok(None)
        }
        found => found.map(Some),
    }
}

/// Replaces the error of a search among Mesos's own objects, which few users have meant.
pub(crate) fn or_unknown(error: anyhow::Error, word: &str) -> anyhow::Error {
    if !is_missing(&error) || word.contains([':', ' ']) {
        return error;
    }
    CommandError::NotFound(NameError::Unknown(word.to_owned()).to_string()).into()
}

fn ask(scope: Scope, client: &Client, word: &str, kinds: &[Kind]) -> anyhow::Result<Object> {
    let anywhere = scope == Scope::Anywhere;
    let directory = std::env::current_dir().unwrap_or_default().display().to_string();
    let (queue, lookup) = (client.queue(), Lookup { word: word.to_owned(), kinds: kinds.to_vec(), anywhere });
    // Only the queue accepts the token of a job.
    if queue.has_job_token() && kinds.contains(&Kind::Job) {
        return lookup.choose(queue.candidates(lookup.name().1, &directory)?).map_err(|error| match error {
            NameError::Unknown(_) => CommandError::NotFound(error.to_string()).into(),
            _ => CommandError::Usage(error.to_string()).into(),
        });
    }
    let kinds = Vec::from_iter(kinds.iter().map(Kind::to_string)).join(",");
    let path = with_query(
        "/find",
        &[("name", word), ("kinds", &kinds), ("directory", &directory), ("anywhere", &anywhere.to_string())],
    );
    let is_starting = |error: &anyhow::Error| {
        matches!(error.downcast_ref(), Some(mesos_client::Error::Api { status: 503, .. }))
    };
    let found =
        poll(STARTUP_TIMEOUT, INTERVAL, || client.get_json(&path), |it| !it.as_ref().is_err_and(is_starting));
    found.map_err(
        |error| if is_starting(&error) { CommandError::Starting(error.to_string()).into() } else { error },
    )
}
