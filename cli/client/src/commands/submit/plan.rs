//! Turns a command into a submission: checks it, compares it with the earlier work of its name, and uploads its files.
//!
//! Nothing changes for the earlier job until the queue has checked the new one, and the masters have its files.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::bail;
use mesos_batch_api::{IndexSet, Output, Program, ShipMode, Shipment, Submission};
use mesos_batch_shipping::journal::{Definition, Header, Journal};
use mesos_batch_shipping::protocol::ArchiveName;
use mesos_batch_shipping::{Digests, InvalidOutput, Remote, Selection, is_git_directory};

use super::continuation::{self, Change, Choice, Decision, Inputs, Kind, Past};
use super::delivered::{InheritedFiles, OwnOutputs, replaced_output};
use super::flags::SubmitFlags;
use super::pipeline::Pipeline;
use super::results::{JobFile, Results, results_directory, sha256};
use super::shipments::stored_archives;
use super::snapshot::{self, Snapshot};
use super::{array_tasks, declared, mode};
use crate::commands::jobs::session::QueueSession;
use crate::error::CommandError;
use crate::output::number;
use crate::prompt;

/// A submission that the queue has checked.
pub(super) struct Draft<'a> {
    queue: &'a QueueSession,
    flags: &'a SubmitFlags,
    submission: Submission,
    shipment: Shipment,
    definition: Definition,
    /// See [`JobFile::request`].
    pub(super) request: String,
    root: PathBuf,
    pipeline: Pipeline,
    selection: Selection,
    /// Only for a job in a copy, and once it is needed.
    snapshot: Option<Snapshot>,
    /// The queue repeats them at the submission.
    warnings: Vec<String>,
}

/// A submission whose files the masters have.
pub(super) struct Planned {
    pub(super) submission: Submission,
    pub(super) file: JobFile,
}

/// The saves that the tasks without a success would start with.
#[derive(Default)]
struct Saves {
    shipment: u64,
    archives: Vec<ArchiveName>,
}

/// Covers all that the user has asked for. That includes the environment, which may have the job's parameters.
fn request_digest(flags: &SubmitFlags, submission: &Submission) -> String {
    let (rlimits, submit_host) = Default::default();
    let mut program = Program { rlimits, submit_host, umask: None, ..submission.program.clone() };
    // The shell itself changes these. See bash(1).
    program.env.retain(|name, _| !["_", "OLDPWD", "SHLVL"].contains(&name.as_str()));
    let choices =
        (&flags.after, flags.tenancy.role_of_job(), format!("{:?}", flags.shipping), flags.sweep.selected());
    sha256(serde_json::json!([submission.spec, program, submission.user, choices]).to_string().as_bytes())
}

impl<'a> Draft<'a> {
    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    pub(super) fn new(
        queue: &'a QueueSession,
        flags: &'a SubmitFlags,
        mut submission: Submission,
        definition: Definition,
    ) -> anyhow::Result<Draft<'a>> {
        let request = request_digest(flags, &submission);
        let root = std::env::current_dir()?;
        let outputs = &flags.shipping.outputs;
        let is_in_repository =
            |path: &&String| Path::new(path).ancestors().any(|part| is_git_directory(&root.join(part)));
        if let Some(path) = outputs.iter().find(is_in_repository) {
            bail!(CommandError::Usage(format!("--output={path}: {}", InvalidOutput::Git)));
        }
        let results = results_directory(&submission.spec.name);
        let pipeline = Pipeline::resolve(queue, &flags.after, &submission.spec.name, &root)?;
        if let Some(doubt) = &pipeline.doubt
            && flags.choice() != Some(Choice::Keep)
        {
            bail!(CommandError::Conflict(format!("{doubt}, or pass --keep to use what is there")));
        }
        submission.spec.role = flags.tenancy.role_of_job();
        submission.spec.dependencies.clone_from(&pipeline.dependencies);
        submission.program.output = Output::Directory(results.display().to_string());
        let shipment = Shipment {
            id: rand::random_range(1..1 << 53),
            mode: mode::choose(queue, flags, &submission, &root, &pipeline)?,
            outputs: outputs.clone(),
            after: pipeline.shipments.clone(),
            ..Shipment::default()
        };
        submission.spec.shipment = Some(shipment.clone());
        let warnings = queue.submit(Submission { dry_run: true, ..submission.clone() })?.warnings;
        let tasks = submission.spec.array.as_ref().map(|array| array.indices.clone()).unwrap_or_default();
        let own_outputs = declared::of_tasks(outputs, &submission.program.sweep, &tasks);
        let selection = snapshot::selection(&root, &results, &own_outputs, &pipeline);
        Ok(Draft {
            queue,
            flags,
            submission,
            shipment,
            definition,
            request,
            root,
            pipeline,
            selection,
            snapshot: None,
            warnings,
        })
    }

    /// `mesos submit --dry-run`.
    pub(super) fn list(&self) -> anyhow::Result<()> {
        self.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        if self.shipment.mode != ShipMode::Always {
            eprintln!(
                "would ship nothing: the job would run in {} on its nodes",
                self.submission.program.directory
            );
            return Ok(());
        }
        snapshot::list(&self.root, &self.selection, self.remote().limit()?)
    }

    /// Makes the next use list the directory again.
    pub(super) fn forget_snapshot(&mut self) {
        self.snapshot = None;
    }

    /// Prepares the results directory and uploads the job's files. Returns `None` if all its tasks have succeeded before.
    pub(super) fn plan(mut self, results: &mut Results) -> anyhow::Result<Option<Planned>> {
        let saves = self.saves(results)?;
        let decision = self.decide(results, &saves)?;
        let no_work = Journal::default();
        let kept = if decision == Decision::StartOver { &no_work } else { &results.journal };
        let header = self.header(&kept.headers)?;
        let rest = header.steps.difference(&kept.succeeded);
        self.shipment.continues_sweep = !kept.succeeded.is_empty();
        if rest.is_empty() {
            if decision == Decision::KeepWithNewInputs {
                self.accept_inputs(results)?;
            }
            results.begin(header)?;
            return Ok(None);
        }
        if rest != header.steps {
            let n_kept = number((header.steps.len() - rest.len()) as f64);
            eprintln!("{n_kept} of {} had succeeded before", array_tasks(header.steps.len()));
        }
        self.submission.program.sweep.positions.clone_from(&header.positions);
        self.flags.warn(&self.submission);
        if let Some(array) = &mut self.submission.spec.array {
            array.indices = rest;
        }

        std::fs::File::create(self.shipment.marker(&results.directory))?;
        let files = self.upload()?;
        if decision == Decision::StartOver {
            results.start_over()?;
        } else {
            self.take_over(&saves)?;
            results.set_failures_aside()?;
        }
        results.begin(header)?;

        let mut file = self.job_file();
        if decision == Decision::Continue
            && let Some(latest) = &results.job
        {
            file.inputs.clone_from(&latest.inputs);
            file.image.clone_from(&latest.image);
        }
        if file.inputs.is_none()
            && let Some(files) = files
        {
            file.inputs = Some(results.write_inputs(&files)?);
        }
        let Draft { mut submission, shipment, .. } = self;
        submission.spec.shipment = Some(Shipment { expected_image: file.image.clone(), ..shipment });
        Ok(Some(Planned { submission, file }))
    }

    /// Returns what is known of the job before its submission, except for its inputs.
    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    fn job_file(&self) -> JobFile {
        JobFile {
            key: format!("{:032x}", rand::random::<u128>()),
            request: self.request.clone(),
            shipment: Some(self.shipment.id),
            mode: self.shipment.mode,
            is_detached: self.flags.detach,
            outputs: self.shipment.outputs.clone(),
            after: self.pipeline.names.clone(),
            predecessors: Some(self.pipeline.runs.clone()),
            ..JobFile::default()
        }
    }

    /// Copies the earlier job's saves to the new shipment.
    fn take_over(&self, saves: &Saves) -> anyhow::Result<()> {
        if !saves.archives.is_empty() {
            let records = Vec::from_iter(saves.archives.iter().map(ArchiveName::to_string));
            Remote::new(self.queue, saves.shipment).copy(&records, self.remote())?;
            eprintln!("the last save is restored; --start-over begins without it");
        }
        Ok(())
    }

    /// Notes the inputs that the user has kept finished results for, so that the question is not asked again.
    fn accept_inputs(&mut self, results: &mut Results) -> anyhow::Result<()> {
        let Some(latest) = results.job.clone() else { return Ok(()) };
        let inputs = self.files()?.map(|files| results.write_inputs(&files)).transpose()?;
        results.set_job(Some(JobFile { inputs, predecessors: Some(self.pipeline.runs.clone()), ..latest }))
    }

    fn kind(&self) -> Kind {
        Kind::of(&self.definition, &self.submission.program.sweep.parameters)
    }

    fn remote(&self) -> Remote<'_> {
        Remote::new(self.queue, self.shipment.id).with_role(&self.submission.spec.role)
    }

    fn saves(&self, results: &Results) -> anyhow::Result<Saves> {
        let Some(file) = results.job.as_ref().filter(|file| !file.outputs.is_empty()) else {
            return Ok(Saves::default());
        };
        // 1.0.0 has only left the marker.
        let marked =
            || results.entries().ok()?.iter().find_map(|name| Shipment::id_of_marker(Path::new(name)));
        let Some(shipment) = file.shipment.or_else(marked) else { return Ok(Saves::default()) };
        let latest = ArchiveName::latest_saves(stored_archives(self.queue, shipment)?).into_values();
        let archives = latest.filter(|save| !results.journal.succeeded.contains(save.index)).collect();
        Ok(Saves { shipment, archives })
    }

    /// Decides what becomes of the old work. Asks the user if the inputs have changed.
    fn decide(&mut self, results: &Results, saves: &Saves) -> anyhow::Result<Decision> {
        let journal = &results.journal;
        let Some(latest) = journal.headers.last() else { return Ok(Decision::StartOver) };
        let saved: IndexSet = saves.archives.iter().map(|save| save.index).collect();
        let mut past = Past {
            kind: Kind::of(&latest.definition, &latest.parameters),
            succeeded: journal.succeeded.clone(),
            expired: journal.saved.difference(&saved),
            saved,
        };
        if past.kind == self.kind() && !past.expired.is_empty() {
            past.expired = past.expired.intersection(&self.header(&journal.headers)?.steps);
        }
        if let Some(decision) = past.decide(self.kind(), self.flags.choice()) {
            return Ok(decision);
        }
        let mut changes = self.changes(results)?;
        if !past.expired.is_empty() {
            changes.push(Change::ExpiredSaves(past.expired));
        }
        if changes.is_empty() && !self.shipment.outputs.is_empty() {
            let tasks = self.header(&journal.headers)?.steps;
            changes.extend(
                replaced_output(results, &self.shipment.outputs, &tasks)?.map(Change::ReplacedOutput),
            );
        }
        if changes.is_empty() {
            return Ok(Decision::Continue);
        }
        let old_work = if past.succeeded.is_empty() { "a save" } else { "results" };
        Ok(ask(&results.directory, old_work, &changes)?.into())
    }

    /// Lists what has changed since the latest job in the results directory.
    pub(super) fn changes(&mut self, results: &Results) -> anyhow::Result<Vec<Change>> {
        let Some(header) = results.journal.headers.last() else { return Ok(Vec::new()) };
        // Without this file, the old inputs are not known, and that is a change.
        let file = results.job.clone().unwrap_or(JobFile { mode: self.shipment.mode, ..JobFile::default() });
        let old = Inputs {
            kind: Kind::of(&header.definition, &header.parameters),
            definition: header.definition.clone(),
            mode: file.mode,
            files: results.read_inputs()?,
            predecessors: file.predecessors,
        };
        let new = Inputs {
            kind: self.kind(),
            definition: self.definition.clone(),
            mode: self.shipment.mode,
            files: if old.files.is_some() { self.files()? } else { None },
            predecessors: Some(self.pipeline.runs.clone()),
        };
        let own_outputs = OwnOutputs::of(results, &file.outputs)?;
        let tables = self.flags.sweep.files(&self.root);
        let inherited = InheritedFiles::of(&self.pipeline.shipments, &old, &new)?;
        let is_exempt = |path: &Path| {
            own_outputs.contains(path) || tables.iter().any(|table| table == path) || inherited.contains(path)
        };
        Ok(continuation::changes(&old, &new, is_exempt))
    }

    /// Returns what the journal notes of this submission. A task keeps the index that it has had in the `earlier` ones.
    fn header(&self, earlier: &[Header]) -> Result<Header, CommandError> {
        let mut sweep = self.submission.program.sweep.clone();
        if !earlier.is_empty() && !sweep.parameters.is_empty() {
            sweep.number_after(&Vec::from_iter(earlier.iter().map(Header::sweep)));
        }
        Ok(Header {
            definition: self.definition.clone(),
            steps: self.flags.sweep.indices(&sweep)?.unwrap_or_else(|| (1..=1).into()),
            parameters: sweep.parameters,
            positions: sweep.positions,
        })
    }

    fn take_snapshot(&mut self) -> anyhow::Result<Snapshot> {
        match self.snapshot.take() {
            Some(snapshot) => Ok(snapshot),
            None => Snapshot::take(&self.root, &self.selection, self.remote().limit()?),
        }
    }

    /// Identifies the files that the tasks start with, if that is possible.
    fn files(&mut self) -> anyhow::Result<Option<Digests>> {
        match self.shipment.mode {
            ShipMode::Always => {
                let snapshot = self.take_snapshot()?;
                self.snapshot.insert(snapshot).digests().map(Some)
            }
            ShipMode::Never if self.definition.is_array && self.flags.chdir.is_none() => {
                Ok(snapshot::digests_in_place(&self.root, &self.selection))
            }
            ShipMode::Never | ShipMode::OutputOnly => Ok(None),
        }
    }

    /// As [`Draft::files`], and uploads them for a job in a copy.
    fn upload(&mut self) -> anyhow::Result<Option<Digests>> {
        if self.shipment.mode != ShipMode::Always {
            return self.files();
        }
        self.take_snapshot()?.upload(self.remote()).map(Some)
    }
}

/// Asks on a terminal, and otherwise refuses the submission.
fn ask(directory: &Path, old_work: &str, changes: &[Change]) -> anyhow::Result<Choice> {
    let list = Vec::from_iter(changes.iter().map(Change::to_string)).join("; ");
    let text =
        format!("`{}` has {old_work} from an earlier submission, and since then {list}", directory.display());
    if changes.contains(&Change::Kind) {
        bail!(CommandError::Conflict(format!("{text}. Pass --start-over, or choose another --name")));
    }
    if std::io::stdin().is_terminal() && std::io::stderr().is_terminal() {
        match &*prompt::line(&format!(
            "{text}.\nKeep {old_work} (k), start over (s), or do nothing (Enter)? "
        ))? {
            "k" | "keep" => return Ok(Choice::Keep),
            "s" | "start over" => return Ok(Choice::StartOver),
            _ => bail!(CommandError::Conflict("nothing was submitted".to_owned())),
        }
    }
    bail!(CommandError::Conflict(format!(
        "{text}. Pass --keep to go on from there, or --start-over to begin again"
    )))
}
