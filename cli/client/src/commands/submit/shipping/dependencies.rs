//! Passes the files of a job's dependencies on to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::ensure;
use mesos_batch_api::{
    Dependency, IndexSet, InheritedShipment, Job, JobId, JobRef, JobSpec, JobView, ShipMode, Shipment, State,
};
use mesos_batch_shipping::protocol::{DISCARDED, INPUT};
use mesos_batch_shipping::{Outputs, Remote, is_results_directory, is_withheld};

use super::files::{has_stored_files, recreate_results};
use crate::commands::jobs::describe::overall_state;
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::deliveries::Deliveries;
use crate::commands::submit::results::{
    ChangeTime, Receipt, is_superseded, local_directory, results_directory,
};
use crate::commands::submit::stages::{self, Stage};
use crate::error::CommandError;

/// The most files in [`InheritedShipment::rivals`], which the queue stores with the job.
const RIVALS_MAX: usize = 1000;

/// The files of the jobs before a new job.
#[derive(Default)]
pub(super) struct Inherited {
    pub(super) outputs: BTreeSet<String>,
    /// The results directories that are passed on. Each is passed whole, because a program would take a part for the whole.
    pub(super) results: BTreeSet<String>,
    /// Where each of the jobs runs, by its ID or name.
    pub(super) modes: BTreeMap<String, ShipMode>,
    /// The jobs whose files are still on the masters, oldest first.
    pub(super) shipments: Vec<InheritedShipment>,
    /// A job with `--chdir` whose stdout is not here yet.
    pub(super) unfetched_output: Option<JobId>,
}

impl Inherited {
    /// Fails if a job with outputs was not submitted from `root` by this user, because the new job would start without them.
    /// `names` are the stages of `--after`.
    pub(super) fn of(
        queue: &QueueSession,
        spec: &JobSpec,
        names: &[String],
        root: &Path,
    ) -> anyhow::Result<Inherited> {
        let mut inherited = Inherited::default();
        // The jobs before each job, directly or not.
        let mut lineages = BTreeMap::<JobId, BTreeSet<JobId>>::new();
        let (mut fetched, mut unfetched) = (Deliveries::new(root, ChangeTime::default()), Vec::new());
        for view in ancestors(queue, spec, root)? {
            let (state, job) = (overall_state(&view), view.job);
            let mut lineage = BTreeSet::new();
            for parent in parents(&job.spec) {
                // An ID that no job has may be the raw ID of an array's task.
                let id = match lineages.contains_key(&parent.id) {
                    true => Some(parent.id),
                    false => queue.find(parent)?.map(|it| it.job.id),
                };
                lineage.extend(id);
                lineage.extend(id.and_then(|it| lineages.get(&it)).into_iter().flatten());
            }
            lineages.insert(job.id, lineage);
            inherited.modes.insert(job.id.to_string(), job.spec.ship_mode());
            let Some(shipment) = &job.spec.shipment else { continue };
            let (id, results, has_outputs) = (job.id, local_directory(&job), !shipment.outputs.is_empty());
            let directory = copy_of(id, root).unwrap_or(Path::new(job.submit_directory()));
            // A relative path means that the job is from here, even if the directory has been renamed.
            let is_from_here = directory == root || results.as_ref().is_some_and(|it| it.is_relative());
            if shipment.id == 0 || !is_from_here {
                let (owner, advice) = match shipment.id {
                    0 => {
                        (format!("its submitter, {}", shipment.namespace), "get them from there, and submit")
                    }
                    _ => (directory.display().to_string(), "submit both jobs from one directory, or"),
                };
                ensure!(
                    !has_outputs,
                    CommandError::Conflict(format!(
                        "the outputs of job {id} belong to {owner}; {advice} without --after once `mesos wait {id}` has returned"
                    ))
                );
                continue;
            }
            let is_awaited = results.as_ref().is_some_and(|it| shipment.marker(it).exists());
            if !job.spec.runs_in_copy() {
                if is_awaited && job.spec.returns_output() {
                    inherited.unfetched_output = Some(id);
                }
                continue;
            }
            if !is_superseded(&job) {
                inherited.pass_results(root, &job.spec.name)?;
            }
            inherited.outputs.extend(shipment.outputs.iter().cloned());
            let remote = Remote::new(queue, shipment.id);
            let is_stored = remote.has(INPUT)? && !remote.has(DISCARDED)?;
            ensure!(
                is_stored || !is_awaited,
                CommandError::Conflict(format!(
                    "the masters no longer have the files of job {id}; submit it again, unless `mesos wait {id}` succeeds"
                ))
            );
            if !is_stored && !is_awaited {
                results.iter().try_for_each(|it| fetched.load(id, &std::path::absolute(it)?))?;
            } else if has_outputs || !state.is_terminal() || has_stored_files(queue, shipment)? {
                let receipt = results.map(|it| Receipt::read(&it)).transpose()?.flatten();
                unfetched.push((job.clone(), receipt.unwrap_or_default().shipped_at));
            }
        }
        // A job whose results are all here is no dependency in `spec`, and the queue may have forgotten it.
        for Stage { name, receipt } in stages::lineage(root, names)? {
            inherited.outputs.extend(receipt.outputs);
            inherited.pass_results(root, &name)?;
            inherited.modes.insert(name.clone(), receipt.mode);
            if let Some(id) = receipt.id.filter(|id| !lineages.contains_key(id)) {
                fetched.load(id, &results_directory(&name))?;
            }
        }
        let mut n_rivals = 0;
        for (earlier, shipped_at) in unfetched {
            let (job, results) = (earlier.id, results_directory(&earlier.spec.name).display().to_string());
            // The directory may be another job's by the time the new job starts.
            let is_taken = earlier.spec.name == spec.name || is_superseded(&earlier);
            let ships_results = !is_taken && inherited.results.contains(&results);
            let Shipment { id, outputs, .. } = earlier.spec.shipment.unwrap_or_default();
            let lineage = lineages.remove(&job).unwrap_or_default();
            let mut follows = IndexSet::default();
            for (position, earlier) in (0..).zip(&inherited.shipments) {
                if lineage.contains(&earlier.job) {
                    follows.insert(position);
                }
            }
            // A job may replace the files that it has started with.
            let (outputs, mut rivals) = (Outputs::new(outputs), fetched.delivered_after(shipped_at));
            rivals.retain(|path, writer| !lineage.contains(writer) && outputs.covers(Path::new(path)));
            n_rivals += rivals.len();
            ensure!(
                n_rivals <= RIVALS_MAX,
                CommandError::Conflict(format!(
                    "job {job} may replace over {RIVALS_MAX} outputs of the other dependencies; run `mesos wait {job}` first"
                ))
            );
            inherited.shipments.push(InheritedShipment { id, job, results, ships_results, follows, rivals });
        }
        Ok(inherited)
    }

    fn pass_results(&mut self, root: &Path, name: &str) -> anyhow::Result<()> {
        let results = results_directory(name);
        if is_results_directory(&results) && !is_withheld(root, &results)? {
            self.results.insert(results.display().to_string());
        }
        Ok(())
    }
}

fn parents(spec: &JobSpec) -> Vec<JobRef> {
    let required = spec.dependencies.iter().filter_map(|it| match it {
        Dependency::AfterOk(job) => Some(job.clone()),
        _ => None,
    });
    required.collect()
}

/// Returns the jobs that must succeed before the job `spec`, directly or not, oldest first. A job in between may have been
/// fetched, or have no outputs, while the files of an earlier job are still on the masters.
pub(crate) fn ancestors(queue: &QueueSession, spec: &JobSpec, root: &Path) -> anyhow::Result<Vec<JobView>> {
    let (mut found, mut pending) = (BTreeMap::new(), parents(spec));
    while let Some(job) = pending.pop() {
        if found.contains_key(&job.id) {
            continue;
        }
        // The history may have dropped an indirect dependency. The queue refuses a missing direct dependency.
        let Some(view) = queue.find(job)? else { continue };
        // A job's copy already has the files of the job's dependencies.
        if copy_of(view.job.id, root).is_none() {
            pending.extend(parents(&view.job.spec));
        }
        found.insert(view.job.id, view);
    }
    Ok(found.into_values().collect())
}

/// Returns the dependencies of `job` that have succeeded in copies of the same directory and were not collected, oldest first.
pub(crate) fn unfetched_ancestors(queue: &QueueSession, job: &Job) -> anyhow::Result<Vec<JobView>> {
    let mut unfetched = Vec::new();
    for view in ancestors(queue, &job.spec, Path::new(&job.directory))? {
        if let Some(shipment) = &view.job.spec.shipment
            && view.job.directory == job.directory
            && overall_state(&view) == State::Completed
            && has_stored_files(queue, shipment)?
        {
            recreate_results(&view.job)?;
            if local_directory(&view.job).is_some_and(|it| shipment.marker(&it).exists()) {
                unfetched.push(view);
            }
        }
    }
    Ok(unfetched)
}

/// Returns the root of the copy around `directory`, if `job` runs in it.
fn copy_of(job: JobId, directory: &Path) -> Option<&Path> {
    Shipment::copy_around(directory).filter(|copy| {
        std::fs::read_to_string(copy.with_file_name(Shipment::COPY_MARKER))
            .is_ok_and(|it| it == job.to_string())
    })
}
