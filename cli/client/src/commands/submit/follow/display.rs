//! What a follower shows on stderr while a job runs.

use std::collections::BTreeSet;

use mesos_batch_api::{Job, JobId, Progress, Reason, State};
use mesos_driver::run::ProgressObserver;

use crate::commands::jobs::describe;
use crate::output::{counted, now};
use crate::progress::StderrProgress;

/// How long a job may be pending before the reason is shown.
const QUIET_SECS: f64 = 1.0;
/// Maximum number of task IDs in a warning.
const SANDBOXES_SHOWN_MAX: usize = 20;

/// Shows an array's progress, and why a job does not start.
pub(super) struct Display {
    id: JobId,
    bar: Option<StderrProgress>,
    /// When a task was last seen running, in Unix seconds.
    active_at: f64,
    shown: Option<Reason>,
    /// The number of the latest attempt whose end was mentioned, from 1.
    n_mentioned: u32,
    warnings: Warnings,
}

impl Display {
    pub(super) fn new(job: &Job) -> Display {
        let bar = job.spec.array.is_some().then(|| StderrProgress::new("array tasks"));
        Display {
            id: job.id,
            bar,
            active_at: now(),
            shown: None,
            n_mentioned: 0,
            warnings: Warnings::default(),
        }
    }

    fn note(&mut self, text: &str) {
        match &mut self.bar {
            Some(bar) => bar.note(text),
            None => eprintln!("{text}"),
        }
    }

    /// For an array, mentions only one task for each attempt.
    fn mention_restart(&mut self, progress: &Progress) {
        let previous =
            progress.active.iter().filter_map(|row| row.previous.as_deref()).max_by_key(|row| row.restarts);
        if let Some(row) = previous.filter(|row| row.restarts >= self.n_mentioned) {
            self.n_mentioned = row.restarts + 1;
            let task = row.index.map(|index| format!("_{index}")).unwrap_or_default();
            let host =
                if row.nodes.is_empty() { String::new() } else { format!(" on {}", describe::hosts(row)) };
            let (attempt, why) = (self.n_mentioned, describe::failure(row));
            self.note(&format!("job {}{task} is requeued; attempt {attempt}{host} ended: {why}", self.id));
        }
    }

    pub(super) fn update(&mut self, progress: &Progress) {
        self.mention_restart(progress);
        self.warnings.update(progress);
        let n_running = progress.counts.get(&State::Running).map_or(0, |n| *n as usize);
        if n_running > 0 || !progress.results.is_empty() {
            (self.active_at, self.shown) = (now(), None);
        } else if let Some(row) = progress.active.iter().find(|row| row.reason != Reason::None)
            && now() - self.active_at > QUIET_SECS
            && self.shown != Some(row.reason)
        {
            self.shown = Some(row.reason);
            self.note(&format!("job {} {}", self.id, describe::status(row)));
        }
        if !progress.counts.is_empty()
            && let Some(bar) = &mut self.bar
        {
            let n_ended =
                progress.counts.iter().filter(|(state, _)| state.is_terminal()).map(|(_, n)| n).sum();
            bar.set(n_ended, progress.counts.values().sum(), format!("{n_running} running"));
        }
    }
}

/// The message of a success names files that do not come back.
#[derive(Default)]
struct Warnings {
    indices: BTreeSet<u32>,
    /// The IDs of the Mesos tasks that ran them.
    sandboxes: BTreeSet<String>,
}

impl Warnings {
    /// The tasks of an array tend to be alike, so this prints the first message, and counts the others.
    fn update(&mut self, progress: &Progress) {
        for row in progress.results.iter().filter(|row| {
            row.state == State::Completed && !row.message.is_empty() && row.unreturned.is_empty()
        }) {
            let Some(node) = row.nodes.first() else { continue };
            if self.indices.is_empty() {
                let index = row.index.map(|index| format!("array task {index}: ")).unwrap_or_default();
                let others = if row.nodes.len() > 1 { ", or another node of the job" } else { "" };
                eprintln!("warning: {index}{} (task {} on {}{others})", row.message, node.task_id, node.host);
            }
            self.indices.insert(row.index.unwrap_or(1));
            self.sandboxes.extend(row.nodes.iter().map(|node| node.task_id.clone()));
        }
        if progress.is_done && self.indices.len() > 1 {
            let shown = Vec::from_iter(self.sandboxes.iter().take(SANDBOXES_SHOWN_MAX).map(String::as_str));
            let more = match self.sandboxes.len() - shown.len() {
                0 => String::new(),
                n => format!(" and {n} more"),
            };
            eprintln!(
                "warning: {} had such warnings, in the sandboxes of {}{more}",
                counted(self.indices.len() as f64, "array task"),
                shown.join(", ")
            );
        }
    }
}
