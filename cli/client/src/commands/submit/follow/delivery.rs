//! Delivers the tasks that have ended: fetches their files, copies their outputs into place, and only then records them.

use std::collections::BTreeMap;

use mesos_batch_api::{IndexSet, Job, JobRow, JobView, State, Sweep};
use mesos_batch_shipping::Remote;
use mesos_batch_shipping::journal::{Line, named_values};
use mesos_batch_shipping::protocol::INPUT;

use super::fetcher::{Fetched, Fetcher};
use super::outputs::Placer;
use crate::commands::jobs::describe::{elapsed_secs, failure, overall_state};
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::results::{JobFile, Results};
use crate::commands::submit::shipments::{LOST, discard};
use crate::output::counted;

/// How many tasks whose rows the history has dropped are delivered together.
const UNSEEN_BATCH_SIZE: usize = 1000;

pub(super) struct Delivery<'a> {
    queue: &'a QueueSession,
    job: &'a Job,
    pub(super) results: &'a mut Results,
    file: JobFile,
    sweep: Sweep,
    /// `None` for a job that runs in the directory itself.
    pub(super) fetcher: Option<Fetcher<'a>>,
    /// From the first success of a job with outputs.
    placer: Option<Placer>,
    image: Option<String>,
    /// Why tasks have not succeeded although their commands have, by index.
    pub(super) undelivered: BTreeMap<u32, String>,
}

impl<'a> Delivery<'a> {
    pub(super) fn new(queue: &'a QueueSession, job: &'a Job, results: &'a mut Results) -> Delivery<'a> {
        let shipment = if job.spec.returns_output() { job.spec.shipment.as_ref() } else { None };
        Delivery {
            queue,
            job,
            file: results.job.clone().unwrap_or_default(),
            sweep: results.journal.sweep(),
            results,
            fetcher: shipment.map(|shipment| Fetcher::new(queue, job, shipment)),
            placer: None,
            image: job.image_digest.clone(),
            undelivered: BTreeMap::new(),
        }
    }

    /// Delivers the terminal rows that are not recorded yet. Groups of cancelled tasks never ran, and get no line.
    pub(super) fn deliver(&mut self, rows: &[JobRow]) -> anyhow::Result<()> {
        self.results.check_present(self.job.id)?;
        let rows = Vec::from_iter(
            rows.iter().filter(|row| row.group.is_none() && !self.results.journal.has_delivered(row)),
        );
        if rows.is_empty() {
            return Ok(());
        }
        let latest = BTreeMap::from_iter(rows.iter().map(|row| (row.index, *row)));
        let fetched = match &mut self.fetcher {
            Some(fetcher) => fetcher.fetch(&Vec::from_iter(latest.into_values()), self.results)?,
            None => BTreeMap::new(),
        };
        self.look_up_image()?;
        let mut lines = Vec::new();
        let mut outcome = Ok(());
        for row in rows {
            match self.line(row, fetched.get(&row.index.unwrap_or(1)).cloned().unwrap_or_default()) {
                Ok(line) => lines.push(line),
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        if let Some(placer) = &mut self.placer {
            placer.sync()?;
        }
        self.results.record(lines)?;
        outcome
    }

    /// The job has its digest once a worker has started.
    fn look_up_image(&mut self) -> anyhow::Result<()> {
        let mut flags =
            self.results.journal.headers.last().into_iter().flat_map(|header| &header.definition.flags);
        if self.image.is_none() && flags.any(|flag| flag.starts_with("--image=")) {
            self.image = self.queue.view(self.job.id.into())?.job.image_digest;
        }
        Ok(())
    }

    /// Copies the outputs of a success into place, and returns the row's line.
    fn line(&mut self, row: &JobRow, fetched: Fetched) -> anyhow::Result<Line> {
        let mut line = line_of(row);
        line.values = named_values(&self.sweep, line.step);
        line.inputs.clone_from(&self.file.inputs);
        line.image.clone_from(&self.image);
        if row.state != State::Completed {
            if fetched.is_lost && row.index.is_none() {
                eprintln!("warning: job {}: {LOST}", self.job.id);
            }
            if let Some(why) = &fetched.left_on_node {
                eprintln!("warning: task {}: {why}", line.step);
                line.incomplete = true;
            }
            let may_have_lost_save = fetched.is_lost && !self.file.outputs.is_empty();
            return Ok(Line { saved: fetched.has_save || may_have_lost_save, ..line });
        }
        let refusal = match fetched {
            Fetched { is_lost: true, .. } => Some(format!("{LOST}. The same `mesos submit` runs it again")),
            Fetched { left_on_node: Some(why), .. } => Some(why),
            Fetched { n_nodes, .. } => self.place(line.step, n_nodes)?,
        };
        if let Some(why) = refusal {
            self.undelivered.insert(line.step, why.clone());
            (line.exit, line.error) = (None, Some(why));
        }
        Ok(line)
    }

    fn place(&mut self, index: u32, n_nodes: u32) -> anyhow::Result<Option<String>> {
        if self.file.outputs.is_empty() || self.file.is_recreated {
            return Ok(None);
        }
        let placer = match &mut self.placer {
            Some(placer) => placer,
            none => none.insert(Placer::new(self.job.id, &self.file.outputs, &self.sweep, self.results)?),
        };
        placer.place(index, n_nodes, self.results)
    }

    /// Delivers the successes whose rows the history no longer has, so that they do not run again.
    pub(super) fn deliver_unseen(&mut self, view: &JobView) -> anyhow::Result<()> {
        let completed = view.indices.get(&State::Completed).cloned().unwrap_or_default();
        let mut unseen = completed.difference(&self.results.journal.succeeded);
        unseen.remove_all(&self.undelivered.keys().copied().collect::<IndexSet>());
        // Without their rows, only the loss of the whole shipment shows.
        if !unseen.is_empty()
            && self.job.spec.runs_in_copy()
            && let Some(shipment) = &self.job.spec.shipment
            && !Remote::new(self.queue, shipment.id).has(INPUT)?
        {
            self.undelivered.extend(unseen.iter().map(|index| (index, LOST.to_owned())));
            return Ok(());
        }
        let row = |index: &u32| JobRow { index: Some(*index), state: State::Completed, ..JobRow::default() };
        for indices in Vec::from_iter(unseen.iter()).chunks(UNSEEN_BATCH_SIZE) {
            self.deliver(&Vec::from_iter(indices.iter().map(row)))?;
        }
        Ok(())
    }

    /// Notes the job's end. Discards its shipment if all has succeeded and is here. Any other job may be retried.
    pub(super) fn finish(&mut self, view: &JobView) -> anyhow::Result<()> {
        self.results.check_present(self.job.id)?;
        self.results.close(view.job.image_digest.clone())?;
        let n_files = self.fetcher.as_ref().map_or(0, |fetcher| fetcher.n_files);
        if n_files > 0 && self.job.spec.array.is_none() {
            eprintln!(
                "fetched {} to {}",
                counted(n_files as f64, "file"),
                self.results.directory.join("1").display()
            );
        }
        if let Some(placer) = &self.placer {
            placer.report(self.results);
        }
        // The shipment must stay while it has saves of tasks that this job has left out.
        let is_complete = overall_state(view) == State::Completed
            && self.undelivered.is_empty()
            && self.results.journal.saved.is_empty();
        match &self.job.spec.shipment {
            // Only the directory of the submission has the marker.
            Some(shipment) if is_complete && shipment.marker(&self.results.directory).exists() => {
                discard(self.queue, shipment.id, &self.results.directory)
            }
            _ => Ok(()),
        }
    }
}

/// Returns the line of a terminal row, without its values and inputs.
fn line_of(row: &JobRow) -> Line {
    let is_plain_exit = row.state == State::Completed || row.state == State::Failed && row.message.is_empty();
    // A task that exits with 0 when it is terminated has not succeeded.
    let has_exit = row.exit.code != 0 || row.state == State::Completed;
    Line {
        step: row.index.unwrap_or(1),
        exit: has_exit.then_some(row.exit.code),
        signal: (row.exit.signal != 0).then_some(row.exit.signal),
        error: (!is_plain_exit).then(|| failure(row)),
        secs: Some(elapsed_secs(row).unwrap_or_default()),
        agent: row.nodes.first().map(|node| node.host.clone()).unwrap_or_default(),
        ended_at: row.ended_at,
        restarts: (row.restarts > 0).then_some(row.restarts),
        ..Line::default()
    }
}
