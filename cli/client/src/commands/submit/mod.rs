//! `mesos submit`: adds a job to the batch queue, follows it, and records its results.

mod deliveries;
pub(crate) mod flags;
mod follow;
mod interrupt;
mod manifest;
mod output;
mod results;
mod shipping;
mod stages;
mod sweep;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{bail, ensure};
use mesos_batch_api::{Dependency, IndexSet, JobRef, JobView, Output, Program, State, Submission};

pub(crate) use self::flags::SubmitFlags;
use self::follow::Follower;
pub use self::follow::fetch_remaining;
pub(crate) use self::follow::{fetch, wait};
pub(crate) use self::output::{print_output, stderr_tail};
use self::results::{ChangeTime, Inputs, Journal, RECEIPT, Receipt, Results, Script, results_directory};
pub(crate) use self::shipping::check_retry;
pub use self::shipping::repair_shipments;
use super::jobs::describe::{overall_state, state_name};
use super::jobs::session::QueueSession;
use crate::error::CommandError;
use crate::logging;
use crate::output::{counted, number, outln};

pub(crate) fn run(flags: SubmitFlags) -> anyhow::Result<ExitCode> {
    logging::start(&flags.logging_level, false);
    let (mut submission, inputs) = flags.job()?;
    submission.spec.name = name(&flags, &inputs)?;
    let queue = QueueSession::patient(&flags.cluster.client()?);
    if flags.dry_run {
        stages::check(&queue, &submission.spec, &flags.after)?;
        complete(&queue, &flags, &mut submission)?;
        shipping::list_input(&queue, &flags, &submission)?;
        return Err(CommandError::DryRun.into());
    }
    let directory = results_directory(&submission.spec.name);
    let is_new = !directory.exists();
    let Some(mut results) = Results::lock(&directory)? else {
        bail!("another process is writing results to `{}`; choose another --name", directory.display());
    };
    results.check(&inputs)?;
    let indices = submission.spec.array.as_ref().map_or_else(|| (1..=1).into(), |it| it.indices.clone());
    let request = digest(&flags, &submission, &inputs);
    let earlier = resume(&queue, &mut results, &inputs, &request, flags.detach)?;
    // A journal that `mesos wait` has recreated does not say which command has succeeded.
    let starts_over = earlier.is_none() && (!inputs.is_array || results.journal.inputs().is_none());
    let rest = if starts_over { indices.clone() } else { indices.difference(&results.journal.succeeded) };
    if earlier.is_none() {
        stages::check(&queue, &submission.spec, &flags.after)
            .inspect_err(|_| clean_up(&queue, &directory, is_new))?;
    }
    let all = array_tasks(indices.len());
    let keeps_results = !starts_over && !results.journal.succeeded.is_empty();
    if keeps_results || earlier.is_some() {
        refuse_stale_results(&queue, &flags, &directory, earlier.as_ref())?;
    }
    refuse_missing_outputs(&directory, &indices.difference(&rest))?;
    if keeps_results
        && let Some(script) = Receipt::read(&directory)?.and_then(|it| it.script).filter(Script::has_changed)
    {
        eprintln!(
            "warning: {} has changed since the first results in {}; move that directory elsewhere to run all tasks with the new version",
            script.path.display(),
            directory.display()
        );
    }
    if rest.is_empty() && earlier.is_none() {
        let text = format!(
            "{all} had succeeded before; move {} elsewhere to run them with the current code and environment",
            directory.display()
        );
        if flags.detach {
            // A script expects an ID.
            let view = submitted_here(&queue, &submission.spec.name)?
                .ok_or_else(|| CommandError::Conflict(text.clone()))?;
            eprintln!("{text}");
            outln!("{}", view.job.id);
        } else {
            outln!("{text}");
        }
        return Ok(ExitCode::SUCCESS);
    }
    if rest != indices {
        eprintln!(
            "{} of {all} had succeeded before, and keep the results of the code and environment of that time",
            number((indices.len() - rest.len()) as f64)
        );
    }
    let view = match earlier {
        Some(view) => view,
        None => {
            if let Some(array) = &mut submission.spec.array {
                array.indices = rest;
            }
            let prepared =
                prepare(&queue, &flags, submission, &directory, keeps_results).and_then(|prepared| {
                    // Only now does anything change for the earlier job.
                    if starts_over {
                        results.clear()?;
                    }
                    results.begin(inputs, &indices).map(|()| prepared)
                });
            prepared
                .and_then(|(submission, shipped_at)| {
                    submit(&queue, &flags, submission, shipped_at, request, &results)
                })
                .inspect_err(|_| clean_up(&queue, &directory, is_new))?
        }
    };
    crate::output::record("id", &view.job.id);
    if flags.detach {
        outln!("{}", view.job.id);
        return Ok(ExitCode::SUCCESS);
    }
    Follower::new(&queue, &view.job, Some(&mut results)).attend().map(ExitCode::from)
}

/// Covers all that the user has asked for. That includes the environment, which may have the job's parameters.
fn digest(flags: &SubmitFlags, submission: &Submission, inputs: &Inputs) -> String {
    let (rlimits, submit_host) = Default::default();
    let mut program = Program { rlimits, submit_host, umask: None, ..submission.program.clone() };
    // The shell itself changes these. See bash(1).
    program.env.retain(|name, _| !["_", "OLDPWD", "SHLVL"].contains(&name.as_str()));
    let choices = (&flags.after, flags.tenancy.role_of_job(), format!("{:?}", flags.shipping));
    results::sha256(
        serde_json::json!([submission.spec, program, submission.user, inputs, Script::of(inputs), choices])
            .to_string()
            .as_bytes(),
    )
}

/// Fails if a dependency is newer than the results, because the tasks that have succeeded or are `reattached` would not run again.
fn refuse_stale_results(
    queue: &QueueSession,
    flags: &SubmitFlags,
    directory: &Path,
    reattached: Option<&JobView>,
) -> anyhow::Result<()> {
    let Some(receipt) = Receipt::read(directory)? else { return Ok(()) };
    for word in &flags.after {
        // As in `dependency`, results in this directory hide other jobs of that name.
        let results = results_directory(word);
        let is_newer = match Journal::read(&results)?.indices() {
            Some(_) => Receipt::read(&results)?.is_some_and(|it| it.sequence > receipt.sequence),
            // The receipt of an unanswered submission has no ID and no time.
            None if receipt.id.is_none() => false,
            // An unknown dependency is reported at the submission. A job from elsewhere has no sequence, so either sign counts.
            None => queue
                .resolve(word)
                .and_then(|job| queue.view(job))
                .is_ok_and(|it| Some(it.job.id) > receipt.id || it.job.submitted_at > receipt.submitted_at),
        };
        if is_newer {
            let directory = directory.display();
            bail!(CommandError::Conflict(match reattached.map(|it| it.job.id) {
                Some(id) => format!(
                    "job {id} still uses an older run of {word}; first `mesos stop {id}`, or `mesos wait {id}`"
                ),
                None => format!(
                    "the results in {directory} are older than job {word}; move {directory} elsewhere to run all tasks again"
                ),
            }));
        }
    }
    Ok(())
}

/// Fails if an output of the `skipped` tasks is not in place, because they would not write it again.
fn refuse_missing_outputs(directory: &Path, skipped: &IndexSet) -> anyhow::Result<()> {
    if !skipped.is_empty()
        && let Some(why) = stages::why_outputs_not_in_place(directory, |it| skipped.contains(it.index))?
    {
        bail!(CommandError::Conflict(format!(
            "{why}. A task that has succeeded does not run again; leave it out of --array, or move {} elsewhere to run all tasks",
            directory.display()
        )));
    }
    Ok(())
}

fn array_tasks(n: u64) -> String {
    counted(n as f64, "array task")
}

/// Returns `--name`, or else the first of `python`, `python-2`, … that has no results of other inputs.
fn name(flags: &SubmitFlags, inputs: &Inputs) -> anyhow::Result<String> {
    if let Some(name) = &flags.name {
        if name.is_empty() || name.contains(['/', ':']) || name.parse::<JobRef>().is_ok() {
            bail!(CommandError::Usage(
                "--name must not be empty, contain `/` or `:`, or look like a job ID".to_owned()
            ));
        }
        return Ok(name.clone());
    }
    let (mut name, mut n) = (flags.program_name().to_owned(), 1);
    while Journal::read(&results_directory(&name))?.inputs().is_some_and(|it| it != inputs) {
        n += 1;
        name = format!("{}-{n}", flags.program_name());
    }
    Ok(name)
}

/// Returns the job whose results are in the current directory under this name.
fn submitted_here(queue: &QueueSession, name: &str) -> anyhow::Result<Option<JobView>> {
    job_of(queue, &Receipt::read(&results_directory(name))?.unwrap_or_default())
}

/// Returns the job of a receipt, unless this cluster does not know it.
fn job_of(queue: &QueueSession, receipt: &Receipt) -> anyhow::Result<Option<JobView>> {
    let Some(id) = receipt.id else { return Ok(None) };
    Ok(queue.find(id.into())?.filter(|view| receipt.is_of(&view.job)))
}

/// Returns the directory's earlier job if it is active, or has succeeded unnoticed. Otherwise collects its results.
fn resume(
    queue: &QueueSession,
    results: &mut Results,
    inputs: &Inputs,
    request: &str,
    detaches: bool,
) -> anyhow::Result<Option<JobView>> {
    let Some(receipt) = Receipt::read(&results.directory)? else { return Ok(None) };
    let is_same = receipt.request == request;
    let Some(view) = job_of(queue, &receipt)? else {
        match receipt.id {
            Some(id) if !receipt.is_collected => {
                eprintln!("warning: this cluster does not know the earlier job {id}")
            }
            // The unanswered submission was another request, so its key must not be repeated.
            None if !is_same => {
                Receipt { sequence: receipt.sequence, script: receipt.script, ..Receipt::new() }
                    .write(&results.directory)?
            }
            _ => {}
        }
        return Ok(None);
    };
    let (id, state) = (view.job.id, overall_state(&view));
    // The queue shows the shipment's ID only to its submitter, who alone can fetch the files.
    if let Some(shipment) = view.job.spec.shipment.as_ref().filter(|it| it.id == 0) {
        ensure!(
            receipt.is_collected && state.is_terminal(),
            CommandError::Conflict(format!(
                "`{}` belongs to job {id}, for which {} has to run `mesos wait {id}` first; or choose another --name",
                results.directory.display(),
                shipment.namespace
            ))
        );
        return Ok(None);
    }
    let is_active = !state.is_terminal();
    let is_unnoticed = state == State::Completed && !receipt.is_collected && !receipt.is_detached;
    // A detached submission asks for a new job. Its environment or its files may differ from the earlier job's.
    if is_same && !detaches && (is_active || is_unnoticed) {
        eprintln!("this command was already submitted as job {id} ({})", state_name(state));
        shipping::mention_old_copy(&view.job);
        return Ok(Some(view));
    }
    if is_active {
        let directory = results.directory.display();
        bail!(CommandError::Conflict(format!(
            "job {id} still uses `{directory}`, and may have other flags, variables or code. Follow it with `mesos wait {id}`, cancel it with \
             `mesos stop {id}`, or choose another --name"
        )));
    }
    Follower::new(queue, &view.job, Some(results)).collect()?;
    results.check(inputs)?;
    Ok(None)
}

/// Adds the job's role and dependencies.
fn complete(queue: &QueueSession, flags: &SubmitFlags, submission: &mut Submission) -> anyhow::Result<()> {
    submission.spec.role = flags.tenancy.role_of_job();
    for word in &flags.after {
        submission.spec.dependencies.extend(dependency(queue, word)?);
    }
    Ok(())
}

/// Checks and uploads the job, and changes nothing for an earlier job of its name. Returns the submission, and when the directory was shipped.
fn prepare(
    queue: &QueueSession,
    flags: &SubmitFlags,
    mut submission: Submission,
    directory: &Path,
    continues_sweep: bool,
) -> anyhow::Result<(Submission, ChangeTime)> {
    complete(queue, flags, &mut submission)?;
    if let Some(script) = flags.sbatch_script() {
        eprintln!(
            "warning: the #SBATCH lines of {script} are ignored; pass them as flags, or use `mesos slurm sbatch`"
        );
    }
    for path in
        submission.program.volumes.iter().map(|it| &it.container_path).filter(|it| !it.starts_with('/'))
    {
        eprintln!("warning: `{path}` is at $MESOS_SANDBOX/{path}, not in the job's working directory");
    }
    follow::fetch_predecessors(queue, &submission.spec.name, &flags.shipping.outputs)?;
    submission.program.output = Output::Directory(directory.display().to_string());
    let shipment = shipping::prepare(queue, flags, &submission, continues_sweep)?;
    // The marker is written just before the directory is read.
    let shipped_at = ChangeTime::of(&shipment.marker(directory).metadata()?);
    submission.spec.shipment = Some(shipment);
    Ok((submission, shipped_at))
}

fn submit(
    queue: &QueueSession,
    flags: &SubmitFlags,
    mut submission: Submission,
    shipped_at: ChangeTime,
    request: String,
    results: &Results,
) -> anyhow::Result<JobView> {
    submission.spec.array.iter().try_for_each(|it| results.clear_failed(&it.indices))?;
    let previous = Receipt::read(&results.directory)?;
    let resumed = previous.clone().filter(|_| !results.journal.succeeded.is_empty());
    let script = resumed
        .as_ref()
        .map_or_else(|| results.journal.inputs().and_then(Script::of), |it| it.script.clone());
    let unanswered = previous.filter(|it| it.id.is_none());
    let is_first_try = unanswered.is_none();
    let receipt = unanswered.unwrap_or_else(|| Receipt { script, ..Receipt::new() });
    // The unanswered submission may have created the job, with the directory of that time.
    let (shipped_at, sequence) = match receipt.request == request {
        true => (receipt.shipped_at, receipt.sequence),
        false => (shipped_at, stages::next_sequence()?),
    };
    let receipt = Receipt {
        request,
        sequence,
        shipped_at,
        mode: submission.spec.ship_mode(),
        outputs: flags.shipping.outputs.clone(),
        after: stages::names(queue, &flags.after)?,
        ..receipt
    };
    receipt.write(&results.directory)?;
    submission.key.clone_from(&receipt.key);
    if !flags.detach {
        interrupt::catch(queue, None)?;
    }
    let submitted = queue.submit(submission);
    if is_first_try && submitted.as_ref().is_err_and(|it| !crate::queue::is_unavailable(it)) {
        match resumed {
            Some(previous) => previous.write(&results.directory)?,
            None => std::fs::remove_file(results.directory.join(RECEIPT))?,
        }
    }
    let submitted = submitted?;
    if !flags.detach {
        interrupt::catch(queue, Some(submitted.id))?;
    }
    submitted.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let view = queue.view(submitted.id.into())?;
    Receipt {
        id: Some(view.job.id),
        submitted_at: view.job.submitted_at,
        is_detached: flags.detach,
        ..receipt
    }
    .write(&results.directory)?;
    shipping::discard_unused(queue, view.job.spec.shipment.as_ref(), &results.directory)?;
    Ok(view)
}

/// Removes what a failed submission has created, unless a receipt says that there may be a job.
fn clean_up(queue: &QueueSession, directory: &Path, is_new: bool) {
    if directory.join(RECEIPT).exists() {
        return;
    }
    // The caller reports the submission's error. A shipment that is not discarded expires.
    let _ = shipping::discard_unused(&queue.with_timeout(Duration::ZERO), None, directory);
    if is_new && let Err(error) = std::fs::remove_dir_all(directory) {
        eprintln!("warning: cannot remove {}: {error}", directory.display());
    }
}

/// Resolves a word of `--after`, preferring results in this directory. Returns `None` if nothing is left to wait for.
fn dependency(queue: &QueueSession, word: &str) -> anyhow::Result<Option<Dependency>> {
    let directory = results_directory(word);
    let journal = Journal::read(&directory)?;
    let Some(indices) = journal.indices() else {
        let job = queue.resolve(word)?;
        // Report an unknown job before the directory is uploaded.
        queue.view(job.clone())?;
        return Ok(Some(Dependency::AfterOk(job)));
    };
    let left_out = journal.left_out();
    if !left_out.is_empty() {
        bail!(CommandError::Conflict(format!(
            "the tasks {left_out} of `{word}` have not succeeded, and its latest submission left them out; \
             submit them again, or pass a job ID to depend on only that job"
        )));
    }
    if indices.difference(&journal.succeeded).is_empty() {
        // The files of its own dependencies may not be here yet.
        let view = submitted_here(queue, word)?.filter(|it| overall_state(it) == State::Completed);
        return Ok(view
            .filter(|it| !it.job.spec.dependencies.is_empty())
            .map(|it| Dependency::AfterOk(it.job.id.into())));
    }
    match submitted_here(queue, word)? {
        Some(view) if !overall_state(&view).is_terminal() || overall_state(&view) == State::Completed => {
            Ok(Some(Dependency::AfterOk(view.job.id.into())))
        }
        view => {
            let advice = format!("run `mesos retry {word}`, or submit it again");
            if journal.inputs().is_some_and(|it| !it.is_array) {
                bail!(CommandError::Conflict(format!("`{word}` has not succeeded; {advice}")));
            }
            // The journal lacks the results that nobody has waited for.
            let mut succeeded = journal.succeeded;
            view.iter()
                .filter_map(|it| it.indices.get(&State::Completed))
                .for_each(|it| succeeded.insert_all(it));
            let (some, all) =
                (number(indices.intersection(&succeeded).len() as f64), array_tasks(indices.len()));
            bail!(CommandError::Conflict(format!(
                "only {some} of {all} of `{word}` have succeeded; {advice}"
            )))
        }
    }
}
