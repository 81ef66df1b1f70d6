//! Finds the tasks that the name of a stack, a service or a job stands for.

use anyhow::bail;
use mesos_api::names::{Kind, Object};
use mesos_batch_api::JobRef;

use crate::client::Client;
use crate::commands::jobs::describe;
use crate::commands::jobs::session::QueueSession;
use crate::commands::services::Services;
use crate::error::CommandError;
use crate::names::{Scope, find, or_unknown};
use crate::task_io::sandbox;
use crate::task_io::sandbox::Task;

/// Returns the filter of `mesos tasks` for stacks and services.
pub(crate) fn task_filter(client: &Client, objects: &[Object]) -> anyhow::Result<String> {
    let mut ids = Vec::new();
    for object in objects {
        match object.kind {
            Kind::Stack => ids.extend(Services::of(client).members(object)?.into_iter().map(|it| it.id)),
            _ => ids.push(object.id.clone()),
        }
    }
    Ok(format!("service:{}", ids.join(",")))
}

/// Splits `NAME:PATH`, where the name may have a prefix such as `job:`. Returns `None` without a path.
pub(crate) fn split_path<'a>(client: &Client, text: &'a str) -> Option<(&'a str, &'a str)> {
    let (first, rest) = text.split_once(':')?;
    if first != "task" && Kind::parse(first).is_none() {
        return Some((first, rest));
    }
    match rest.split_once(':') {
        Some((name, path)) => Some((&text[..first.len() + 1 + name.len()], path)),
        // A service may itself be called `job`.
        None => sandbox_task(client, first).is_ok().then_some((first, rest)),
    }
}

/// Returns a filter of `mesos tasks` for the containers of the service, job or task that `word` stands for.
pub(crate) fn containers(scope: Scope, client: &Client, word: &str) -> anyhow::Result<String> {
    // As a filter, it would match every task.
    if word.trim().is_empty() {
        bail!(CommandError::Usage("the name is empty".to_owned()));
    }
    let job: JobRef = match find(scope, client, word, &[Kind::Service, Kind::Job])? {
        None => return Ok(word.strip_prefix("task:").unwrap_or(word).to_owned()),
        Some(Object { kind: Kind::Job, id }) => id.parse()?,
        Some(service) => return task_filter(client, &[service]),
    };
    let (view, row) = QueueSession::of(client).one_task(&job)?;
    match row.nodes.first() {
        Some(node) => Ok(format!("id:\"={}\"", node.task_id)),
        None => bail!(CommandError::Conflict(format!("job {} {}", view.job.id, describe::status(&row)))),
    }
}

/// Returns the task whose sandbox `word` stands for.
pub(crate) fn sandbox_task(client: &Client, word: &str) -> anyhow::Result<Task> {
    let filter = containers(Scope::Anywhere, client, word)?;
    sandbox::one(client, &filter).map_err(|error| or_unknown(error, &filter))
}
