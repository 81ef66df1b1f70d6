//! The paths that `--output` stands for. A placeholder stands only for the values of the tasks, and not for any name.

use mesos_batch_api::{IndexSet, Sweep};
use mesos_batch_shipping::Outputs;
use mesos_batch_shipping::journal::Journal;

/// Returns the outputs of these tasks. One with a `*` stays as it is, because a pattern for each task would be slow to match.
pub(super) fn of_tasks(declared: &[String], sweep: &Sweep, tasks: &IndexSet) -> Vec<String> {
    let (templates, mut outputs): (Vec<_>, Vec<_>) =
        declared.iter().cloned().partition(|output| output.contains('{') && !output.contains('*'));
    if !templates.is_empty() {
        outputs.extend(tasks.iter().flat_map(|index| Outputs::paths_of_task(&templates, sweep, index)));
    }
    outputs
}

/// Returns the outputs of all tasks that the submissions in a journal have asked for.
pub(super) fn of_journal(declared: &[String], journal: &Journal) -> Vec<String> {
    journal.headers.iter().flat_map(|header| of_tasks(declared, &header.sweep(), &header.steps)).collect()
}
