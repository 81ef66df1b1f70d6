//! The stages of a pipeline, as their results directories record them.
//!
//! The queue forgets jobs, and the masters discard the files of a job once they are fetched. From then on, a later stage gets those outputs
//! from the submitter's directory. So `--after` is refused unless the directory is as the stages before it have left it.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

use anyhow::bail;
use mesos_batch_api::JobSpec;
use mesos_batch_shipping::protocol::{DISCARDED, INPUT};
use mesos_batch_shipping::{Remote, Writer, is_results_directory};

use super::manifest::Inspection;
use super::results::{Journal, Receipt, local_directory, results_directory};
use crate::commands::jobs::session::QueueSession;
use crate::error::CommandError;

/// A job that was submitted from this directory.
pub(super) struct Stage {
    pub(super) name: String,
    pub(super) receipt: Receipt,
}

/// Returns the stages in `root` with these names, and all stages before those, the newest first.
pub(super) fn lineage(root: &Path, words: &[String]) -> anyhow::Result<Vec<Stage>> {
    let (mut stages, mut seen) = (Vec::<Stage>::new(), BTreeSet::new());
    let mut pending = VecDeque::from_iter(words.iter().cloned());
    while let Some(name) = pending.pop_front() {
        let is_new = seen.insert(name.clone());
        let Some(receipt) = Receipt::read(&root.join(results_directory(&name)))?.filter(|_| is_new) else {
            continue;
        };
        pending.extend(receipt.after.iter().cloned());
        stages.push(Stage { name, receipt });
    }
    stages.sort_by_key(|it| std::cmp::Reverse(it.receipt.sequence));
    Ok(stages)
}

/// Returns all stages in `root`. A receipt that cannot be read is another user's, or is no receipt.
pub(super) fn all(root: &Path) -> anyhow::Result<Vec<Stage>> {
    let entries = std::fs::read_dir(root.join("."))?.flatten().map(|it| PathBuf::from(it.file_name()));
    let stage =
        |it: PathBuf| Some(Stage { receipt: Receipt::read(&root.join(&it)).ok()??, name: name_of(&it) });
    Ok(entries.filter(|it| is_results_directory(it)).filter_map(stage).collect())
}

/// Returns the [`sequence`](Receipt::sequence) of a new stage in the current directory.
pub(super) fn next_sequence() -> anyhow::Result<u64> {
    Ok(all(Path::new(""))?.iter().map(|it| it.receipt.sequence).max().unwrap_or(0).saturating_add(1))
}

fn name_of(results: &Path) -> String {
    results.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the results directories of the stages that come after the stage `name`, directly or not.
fn successors(root: &Path, all: &[Stage], name: &str) -> Vec<PathBuf> {
    let (mut found, mut pending) = (BTreeSet::from([name]), vec![name]);
    while let Some(earlier) = pending.pop() {
        let next = all.iter().filter(|it| it.receipt.after.iter().any(|it| it == earlier));
        pending.extend(next.map(|it| it.name.as_str()).filter(|it| found.insert(it)));
    }
    found.iter().filter(|it| **it != name).map(|it| root.join(results_directory(it))).collect()
}

/// Returns why an output is not in place. Checks the selected tasks in `results`, and all earlier stages.
pub(super) fn why_outputs_not_in_place(
    results: &Path,
    is_selected: impl Fn(Writer) -> bool,
) -> anyhow::Result<Option<String>> {
    let (root, name) = (results.parent().unwrap_or(results), name_of(results));
    let receipt = Receipt::read(results)?.unwrap_or_default();
    if receipt.outputs.is_empty() && receipt.after.is_empty() {
        return Ok(None);
    }
    let (all, mut inspection) = (all(root)?, Inspection::default());
    let mut why =
        inspection.why_not_in_place(results, &receipt, is_selected, &successors(root, &all, &name))?;
    for stage in lineage(root, &receipt.after)?.iter().filter(|it| it.name != name) {
        why = why.or(stage.why_not_in_place(&mut inspection, root, &successors(root, &all, &stage.name))?);
    }
    Ok(why)
}

/// Returns why the stage in `results`, which has succeeded, does not go with the stages before it. `--after` would refuse it.
pub(super) fn why_outdated(results: &Path) -> anyhow::Result<Option<String>> {
    let (root, name) = (results.parent().unwrap_or(results), name_of(results));
    let stages = lineage(root, std::slice::from_ref(&name))?;
    // In a loop, the newer stages come after it.
    for stage in stages.iter().skip_while(|it| it.name != name) {
        if let Some(why) = stage.why_stale(root, &stages, &name)? {
            return Ok(Some(why));
        } else if !stage.receipt.is_collected && !stage.receipt.outputs.is_empty() {
            return Ok(Some(format!(
                "the outputs of `{0}` were not fetched; run `mesos wait {0}`",
                stage.name
            )));
        }
    }
    Ok(None)
}

/// Returns the stages that the words of `--after` stand for. A word may also be a job's ID, or the name of a job from elsewhere.
///
/// Fails for a job whose results were here and are no longer recorded, if nothing could tell whether they are complete and current.
pub(super) fn names(queue: &QueueSession, words: &[String]) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for word in words {
        if Journal::read(&results_directory(word))?.indices().is_some() {
            names.push(word.clone());
            continue;
        }
        let job = queue.view(queue.resolve(word)?)?.job;
        let is_local = local_directory(&job).is_some_and(|it| it.is_relative());
        if let Some(shipment) = job.spec.shipment.as_ref().filter(|it| it.id != 0)
            && Path::new(job.submit_directory()) == std::env::current_dir()?
            && let remote = Remote::new(queue, shipment.id)
            // The job may have run only the rest of its sweep.
            && (job.spec.array.is_some() && Journal::read(&results_directory(&job.spec.name))?.indices().is_none()
                || !is_local && !shipment.outputs.is_empty() && (remote.has(DISCARDED)? || !remote.has(INPUT)?))
        {
            bail!(CommandError::Conflict(format!(
                "the results of job {} were removed, were replaced by a later job, or are on another machine. Submit `{}` again, or omit --after to use the directory as it is",
                job.id, job.spec.name
            )));
        }
        names.extend(is_local.then_some(job.spec.name));
    }
    Ok(names)
}

/// Fails if the job would start with other files than the stages of its `--after` have written.
pub(super) fn check(queue: &QueueSession, spec: &JobSpec, words: &[String]) -> anyhow::Result<()> {
    let name = spec.name.as_str();
    // It may start with its own versions of them, unless it would apply a finished change for a second time.
    let continues = spec.array.is_some() || Journal::read(&results_directory(name))?.succeeded.is_empty();
    let stages = lineage(Path::new(""), &names(queue, words)?)?;
    let mut inspection = Inspection::default();
    for stage in stages.iter().filter(|it| it.name != name) {
        if let Some(why) = stage.why_stale(Path::new(""), &stages, name)? {
            bail!(CommandError::Conflict(format!(
                "{why}. Without --after, a job uses the directory as it is"
            )));
        }
        let later = stages.iter().take_while(|it| it.name != stage.name).map(|it| it.name.as_str());
        let later = Vec::from_iter(later.chain(continues.then_some(name)).map(results_directory));
        if let Some(why) = stage.why_not_in_place(&mut inspection, Path::new(""), &later)? {
            bail!(CommandError::Conflict(format!(
                "{why}. Without --after, a job uses the directory as it is"
            )));
        }
    }
    Ok(())
}

impl Stage {
    /// Checks the inputs of the stage, which are in `all`. The stage `own` may have no results yet.
    fn why_stale(&self, root: &Path, all: &[Stage], own: &str) -> anyhow::Result<Option<String>> {
        let Stage { name, receipt } = self;
        let is_known = |input: &&String| *input == own || all.iter().any(|it| it.name == **input);
        if let Some(input) = receipt.after.iter().find(|it| !is_known(it)) {
            return Ok(Some(format!(
                "the results of `{input}`, which `{name}` depends on, were removed. Submit `{input}` and `{name}` again"
            )));
        }
        let inputs = all.iter().filter(|it| receipt.after.contains(&it.name));
        for newer in inputs.filter(|it| it.receipt.sequence > receipt.sequence) {
            // Stages may run in a loop, and then one is always older than its input.
            if !lineage(root, &newer.receipt.after)?.iter().any(|it| it.name == *name) {
                return Ok(Some(format!(
                    "the results of `{name}` are older than `{}`, which it depends on; move {name}.results elsewhere, and submit it again",
                    newer.name
                )));
            }
        }
        Ok(None)
    }

    /// Checks only the tasks that have been fetched as successes. The outputs of the others are still on the masters.
    fn why_not_in_place(
        &self,
        inspection: &mut Inspection,
        root: &Path,
        successors: &[PathBuf],
    ) -> anyhow::Result<Option<String>> {
        let results = root.join(results_directory(&self.name));
        let succeeded = Journal::read(&results)?.succeeded;
        let why = inspection.why_not_in_place(
            &results,
            &self.receipt,
            |it| succeeded.contains(it.index),
            successors,
        )?;
        Ok(self.receipt.loss().or(why))
    }
}
