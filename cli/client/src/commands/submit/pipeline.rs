//! `--after`: finds the jobs before a job, whose outputs and results are laid over its copy.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::bail;
use mesos_batch_api::{
    Dependency, IndexSet, InheritedShipment, Job, JobId, JobRef, JobView, ShipMode, Shipment, State,
};
use mesos_batch_shipping::is_withheld;
use mesos_batch_shipping::journal::Journal;

use super::results::{JobFile, is_superseded, local_directory, results_directory};
use super::{array_tasks, declared};
use crate::commands::jobs::describe::overall_state;
use crate::commands::jobs::session::QueueSession;
use crate::error::CommandError;
use crate::output::{number, shell_word};

/// A job that was submitted from the same directory.
pub(super) struct Stage {
    pub(super) name: String,
    pub(super) file: JobFile,
    /// The positions of the stages before it, directly or not.
    follows: IndexSet,
}

/// The stages before a job, directly or not.
#[derive(Default)]
pub(super) struct Lineage {
    /// Each comes after its own predecessors.
    pub(super) stages: Vec<Stage>,
    /// The names whose results are gone.
    missing: Vec<String>,
}

/// Finds the stages in `root` with these names, and all stages before those. Stages may run in a loop, which ends at the stage `own`.
pub(super) fn lineage(root: &Path, names: &[String], own: &str) -> anyhow::Result<Lineage> {
    let mut search = Search { root, seen: BTreeSet::from([own.to_owned()]), found: Lineage::default() };
    for name in names {
        search.visit(name)?;
    }
    Ok(search.found)
}

struct Search<'a> {
    root: &'a Path,
    seen: BTreeSet<String>,
    found: Lineage,
}

impl Search<'_> {
    fn visit(&mut self, name: &str) -> anyhow::Result<()> {
        if !self.seen.insert(name.to_owned()) {
            return Ok(());
        }
        let Some(file) = JobFile::read(&self.root.join(results_directory(name)))? else {
            self.found.missing.push(name.to_owned());
            return Ok(());
        };
        file.after.iter().try_for_each(|earlier| self.visit(earlier))?;
        let mut follows = IndexSet::default();
        for (position, stage) in
            (0..).zip(&self.found.stages).filter(|(_, stage)| file.after.contains(&stage.name))
        {
            follows.insert(position);
            follows.insert_all(&stage.follows);
        }
        self.found.stages.push(Stage { name: name.to_owned(), file, follows });
        Ok(())
    }
}

/// Returns the job of a job file, unless this cluster does not know it.
pub(super) fn job_of(queue: &QueueSession, file: &JobFile) -> anyhow::Result<Option<JobView>> {
    let Some(id) = file.id else { return Ok(None) };
    Ok(queue.find(id.into())?.filter(|view| file.is_of(&view.job)))
}

/// The jobs before a new job.
#[derive(Default)]
pub(super) struct Pipeline {
    /// The jobs that the queue has to wait for, or whose files it has to keep.
    pub(super) dependencies: Vec<Dependency>,
    /// The stages that `--after` names.
    pub(super) names: Vec<String>,
    /// The jobs in copies, in the order in which their files are laid over the directory.
    pub(super) shipments: Vec<InheritedShipment>,
    /// The outputs of those jobs.
    pub(super) outputs: Vec<String>,
    /// See [`JobFile::predecessors`].
    pub(super) runs: BTreeMap<String, String>,
    /// Where each of the jobs runs, by its ID or name.
    pub(super) modes: BTreeMap<String, ShipMode>,
    /// A job with `--chdir` whose stdout is not here yet.
    pub(super) unfetched_output: Option<JobId>,
    /// Why the results of the stages may not belong together, with the remedy.
    pub(super) doubt: Option<String>,
}

impl Pipeline {
    /// Resolves the words of `--after` for the job `own`, from the directory `root`. Fails if the job would start without some of
    /// their files.
    pub(super) fn resolve(
        queue: &QueueSession,
        words: &[String],
        own: &str,
        root: &Path,
    ) -> anyhow::Result<Pipeline> {
        let mut pipeline = Pipeline::default();
        let mut others = Vec::new();
        for word in words {
            // Results in this directory hide other jobs of that name.
            if JobFile::read(&results_directory(word))?.is_some() {
                pipeline.names.push(word.clone());
                continue;
            }
            let target = queue.resolve(word)?;
            let job = queue.view(target.clone())?.job;
            if is_stage(&job) && target.indices.is_none() {
                pipeline.names.push(job.spec.name);
            } else {
                others.push((target, job));
            }
        }
        let Lineage { stages, missing } = lineage(root, &pipeline.names, own)?;
        if let Some(name) = missing.first() {
            bail!(CommandError::Conflict(format!(
                "the results of `{name}`, which comes before this job, were removed. Submit it again, or omit --after to use the directory as it is"
            )));
        }
        for stage in stages {
            pipeline.add_stage(queue, stage, root)?;
        }
        for (target, job) in others {
            pipeline.add_other(target, &job, own, root)?;
        }
        Ok(pipeline)
    }

    /// Returns the results directories that the copy gets completely.
    pub(super) fn shipped_results(&self) -> Vec<PathBuf> {
        let jobs = self.shipments.iter().filter(|job| job.ships_results);
        jobs.map(|job| PathBuf::from(&job.results)).collect()
    }

    /// Returns the results directories from which the copy gets only the outputs.
    pub(super) fn withheld_results(&self) -> Vec<PathBuf> {
        let withheld = self.shipments.iter().filter(|job| !job.ships_results && !job.results.is_empty());
        withheld.filter(|job| !job.outputs.is_empty()).map(|job| PathBuf::from(&job.results)).collect()
    }

    fn add_stage(
        &mut self,
        queue: &QueueSession,
        Stage { name, file, follows }: Stage,
        root: &Path,
    ) -> anyhow::Result<()> {
        let results = results_directory(&name);
        let journal = Journal::read(&results)?;
        if file.is_recreated {
            bail!(CommandError::Conflict(format!(
                "the results of `{name}` were removed or copied, so they may be incomplete. Submit it again, or omit --after"
            )));
        }
        let left_out = journal.left_out();
        if !left_out.is_empty() {
            self.doubt.get_or_insert(format!(
                "the tasks {left_out} of `{name}` have not succeeded, and its latest submission left them out; submit them again"
            ));
        }
        // The stages before it are in `runs` by now.
        for (earlier, run) in file.predecessors.iter().flatten() {
            if self.runs.get(earlier).is_some_and(|latest| latest != run) {
                self.doubt.get_or_insert(format!(
                    "`{earlier}` has run again since `{name}`; submit `{name}` again"
                ));
            }
        }
        let mut tasks = journal.current_successes();
        let mut unfetched_id = None;
        if !journal.asked().difference(&tasks).is_empty() {
            let job = unfinished_job(queue, &name, &file, &journal)?;
            self.dependencies.push(Dependency::AfterOk(job.id.into()));
            if file.mode == ShipMode::OutputOnly {
                self.unfetched_output.get_or_insert(job.id);
            }
            let shipment = job.spec.shipment.filter(|shipment| !shipment.is_hidden());
            unfetched_id = shipment.map(|shipment| shipment.id);
            if unfetched_id.is_none() && file.mode == ShipMode::Always {
                bail!(CommandError::Conflict(format!(
                    "only the submitter of job {} can get its files",
                    job.id
                )));
            }
            tasks.insert_all(&journal.asked());
        }
        if file.mode == ShipMode::Always {
            self.outputs.extend(declared::of_journal(&file.outputs, &journal));
            self.shipments.push(InheritedShipment {
                id: unfetched_id.unwrap_or_default(),
                job: file.id.unwrap_or_default(),
                ships_results: !is_withheld(root, &results)?,
                results: results.display().to_string(),
                follows,
                outputs: file.outputs,
                tasks,
            });
        }
        self.modes.insert(name.clone(), file.mode);
        self.runs.insert(name, file.key);
        Ok(())
    }

    /// Adds a job whose results are not in this directory, or some tasks of a stage.
    fn add_other(&mut self, target: JobRef, job: &Job, own: &str, root: &Path) -> Result<(), CommandError> {
        let id = job.id;
        self.modes.insert(id.to_string(), job.spec.ship_mode());
        self.runs.insert(job.spec.name.clone(), id.to_string());
        self.dependencies.push(Dependency::AfterOk(target.clone()));
        let Some(shipment) = &job.spec.shipment else { return Ok(()) };
        if !job.spec.runs_in_copy() {
            return Ok(());
        }
        let is_inherited = !shipment.is_hidden() && (is_stage(job) || is_copy_of(id, root));
        if !is_inherited {
            return check_needs_no_files(job, shipment, root);
        }
        let all_tasks = job.spec.array.as_ref().map_or_else(|| (1..=1).into(), |array| array.indices.clone());
        let mut inherited = InheritedShipment {
            id: shipment.id,
            job: id,
            outputs: shipment.outputs.clone(),
            tasks: target.indices.unwrap_or(all_tasks),
            ..InheritedShipment::default()
        };
        // A job of the same name needs the results directory for itself.
        if job.spec.name != own {
            inherited.ships_results = true;
            inherited.results = results_directory(&job.spec.name).display().to_string();
        }
        self.outputs.extend(shipment.outputs.clone());
        self.shipments.push(inherited);
        Ok(())
    }
}

/// Returns whether the job's results are in the current directory.
fn is_stage(job: &Job) -> bool {
    local_directory(job).is_some_and(|path| path.is_relative())
}

/// Fails if a job from `root` would expect files of `job`, which it can only wait for.
fn check_needs_no_files(job: &Job, shipment: &Shipment, root: &Path) -> Result<(), CommandError> {
    let id = job.id;
    let has_outputs = !shipment.outputs.is_empty();
    let is_from_here = !shipment.is_hidden() && Path::new(job.submit_directory()) == root;
    if is_from_here && (has_outputs || !is_superseded(job)) {
        return Err(CommandError::Conflict(format!(
            "the results of job {id} were removed, were replaced by a later job, or are on another machine. Submit it again, or omit \
             --after to use the directory as it is"
        )));
    }
    if !has_outputs {
        return Ok(());
    }
    let advice = if shipment.is_hidden() {
        format!("its submitter, {}; get them from there, and submit", shipment.namespace)
    } else {
        format!("{}; submit both jobs from one directory, or", job.submit_directory())
    };
    Err(CommandError::Conflict(format!(
        "the outputs of job {id} belong to {advice} without --after once `mesos wait {id}` has returned"
    )))
}

/// Returns the job of a stage whose results are not all here. Fails unless it may still succeed.
fn unfinished_job(
    queue: &QueueSession,
    name: &str,
    file: &JobFile,
    journal: &Journal,
) -> anyhow::Result<Job> {
    // The journal lacks the results that nobody has waited for.
    let mut succeeded = journal.succeeded.clone();
    if let Some(view) = job_of(queue, file)? {
        let state = overall_state(&view);
        if !state.is_terminal() || state == State::Completed {
            return Ok(view.job);
        }
        if let Some(tasks) = view.indices.get(&State::Completed) {
            succeeded.insert_all(tasks);
        }
    }
    let advice = format!("run `mesos retry {}`, or submit it again", shell_word(name));
    if journal.headers.last().is_some_and(|header| !header.definition.is_array) {
        bail!(CommandError::Conflict(format!("`{name}` has not succeeded; {advice}")));
    }
    let asked = journal.asked();
    let n_succeeded = number(asked.intersection(&succeeded).len() as f64);
    bail!(CommandError::Conflict(format!(
        "only {n_succeeded} of {} of `{name}` have succeeded; {advice}",
        array_tasks(asked.len())
    )))
}

/// Returns whether `directory` is the copy in which `job` runs.
fn is_copy_of(job: JobId, directory: &Path) -> bool {
    Shipment::copy_around(directory) == Some(directory)
        && std::fs::read_to_string(directory.with_file_name(Shipment::COPY_MARKER))
            .is_ok_and(|id| id == job.to_string())
}
