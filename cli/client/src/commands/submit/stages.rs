//! The stages of a pipeline, as their results directories record them.
//!
//! The queue forgets jobs, and the masters discard the files of a job once they are fetched. From then on, a later stage gets those outputs
//! from the submitter's directory. So `--after` is refused unless the directory is as the stages before it have left it.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;

use anyhow::bail;
use mesos_batch_api::JobSpec;
use mesos_batch_shipping::protocol::{DISCARDED, INPUT};
use mesos_batch_shipping::{Outputs, Remote};

use super::deliveries::{delivered_files, versions};
use super::results::{Journal, Receipt, local_directory, results_directory};
use super::withheld::Withheld;
use crate::commands::jobs::session::QueueSession;
use crate::error::CommandError;

/// A job that was submitted from this directory.
pub(super) struct Stage {
    pub(super) name: String,
    pub(super) receipt: Receipt,
    /// The outputs of the stages between this one and the new job, which may have deleted its files.
    later_outputs: Vec<String>,
}

/// Returns the stages with these names, and all stages before those, the newest first.
pub(super) fn lineage(words: &[String]) -> anyhow::Result<Vec<Stage>> {
    let (mut stages, mut seen) = (Vec::<Stage>::new(), BTreeSet::new());
    let mut pending = VecDeque::from_iter(words.iter().cloned());
    while let Some(name) = pending.pop_front() {
        let is_new = seen.insert(name.clone());
        let Some(receipt) = Receipt::read(&results_directory(&name))?.filter(|_| is_new) else { continue };
        pending.extend(receipt.after.iter().cloned());
        stages.push(Stage { name, receipt, later_outputs: Vec::new() });
    }
    stages.sort_by_key(|it| std::cmp::Reverse(it.receipt.submitted_at));
    let mut outputs = Vec::new();
    for stage in &mut stages {
        stage.later_outputs.clone_from(&outputs);
        outputs.extend(stage.receipt.outputs.iter().cloned());
    }
    Ok(stages)
}

/// Returns the stages that the words of `--after` stand for. A word may also be a job's ID, or the name of a job from elsewhere.
///
/// Fails for a job whose outputs were fetched here and are no longer recorded, because nothing could tell whether they are current.
pub(super) fn names(queue: &QueueSession, words: &[String]) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for word in words {
        if Journal::read(&results_directory(word))?.indices().is_some() {
            names.push(word.clone());
            continue;
        }
        let job = queue.view(queue.resolve(word)?)?.job;
        if local_directory(&job).is_some_and(|it| it.is_relative()) {
            names.push(job.spec.name);
        } else if let Some(shipment) =
            job.spec.shipment.as_ref().filter(|it| it.id != 0 && !it.outputs.is_empty())
            && Path::new(&job.directory) == std::env::current_dir()?
            && let remote = Remote::new(queue, shipment.id)
            && (remote.has(DISCARDED)? || !remote.has(INPUT)?)
        {
            bail!(CommandError::Conflict(format!(
                "the results of job {} were removed, or replaced by a later job. Submit `{}` again, or omit --after to use the directory as it is",
                job.id, job.spec.name
            )));
        }
    }
    Ok(names)
}

/// Fails if the job would start with other files than the stages of its `--after` have written.
pub(super) fn check(queue: &QueueSession, spec: &JobSpec, words: &[String]) -> anyhow::Result<()> {
    let name = spec.name.as_str();
    // It may start with its own versions of them, unless it would apply a finished change for a second time.
    let continues = spec.array.is_some() || Journal::read(&results_directory(name))?.succeeded.is_empty();
    let stages = lineage(&names(queue, words)?)?;
    for stage in stages.iter().filter(|it| it.name != name) {
        let is_known = |input: &&String| *input == name || stages.iter().any(|it| it.name == **input);
        if let Some(input) = stage.receipt.after.iter().find(|it| !is_known(it)) {
            bail!(CommandError::Conflict(format!(
                "the results of `{input}`, which `{0}` depends on, were removed. Submit `{input}` and `{0}` again, or omit --after to use the directory as it is",
                stage.name
            )));
        }
        let later = stages.iter().take_while(|it| it.name != stage.name).map(|it| it.name.as_str());
        let later = later.chain(continues.then_some(name));
        if let Some(why) = stage.why_stale(&stages)?.or(stage.why_incomplete(later)?) {
            bail!(CommandError::Conflict(why));
        }
    }
    Ok(())
}

impl Stage {
    fn why_stale(&self, all: &[Stage]) -> anyhow::Result<Option<String>> {
        let Stage { name, receipt, .. } = self;
        let inputs = all.iter().filter(|it| receipt.after.contains(&it.name));
        for newer in inputs.filter(|it| it.receipt.submitted_at > receipt.submitted_at) {
            // Stages may run in a loop, and then one is always older than its input.
            if !lineage(&newer.receipt.after)?.iter().any(|it| it.name == *name) {
                return Ok(Some(format!(
                    "the results of `{name}` are older than `{}`, which it depends on; move {name}.results elsewhere, and submit it again",
                    newer.name
                )));
            }
        }
        Ok(None)
    }

    /// The jobs with the names `later` may have replaced its outputs.
    fn why_incomplete<'a>(&self, later: impl Iterator<Item = &'a str>) -> anyhow::Result<Option<String>> {
        let (Stage { name, receipt, .. }, replaced) = (self, Outputs::new(self.later_outputs.clone()));
        if let Some(why) = &receipt.incomplete {
            return Ok(Some(format!(
                "the outputs of `{name}` are not in place: {why}. Submit it again, or omit --after to use the directory as it is"
            )));
        }
        let results = results_directory(name);
        if let Some(why) = Withheld::read(&results)?.why(|_| true) {
            return Ok(Some(format!(
                "the outputs of `{name}` are not in place: {why}. Without --after, a job uses the directory as it is"
            )));
        }
        let delivered = if receipt.is_collected { delivered_files(&results)? } else { Vec::new() };
        let later = versions(later.map(results_directory))?;
        Ok(delivered.iter().find_map(|file| {
            let what = match file.path().symlink_metadata() {
                Err(_) if !replaced.covers(file.path()) => "is no longer here",
                Ok(it) if !it.is_dir() && !file.is_in_place_or(later.get(file.path()).map_or(&[], Vec::as_slice)) => {
                    "has changed, by an edit or by another job"
                }
                _ => return None,
            };
            Some(format!(
                "`{}`, an output of `{name}`, {what}. Copy it back from {}, or omit --after to use the directory as it is",
                file.path().display(),
                results.display()
            ))
        }))
    }
}
