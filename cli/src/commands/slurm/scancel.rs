//! `scancel`.

use std::process::ExitCode;

use mesos_batch_api::{Action, Control, Query, Refusal, SignalTarget};
use mesos_slurm::scancel::Scancel;

use super::connection::{Queue, connect_to};
use super::scontrol::explain;

pub(super) fn run(args: &[String]) -> anyhow::Result<ExitCode> {
    let command = Scancel::parse(args)?;
    let (queue, mut code) = (connect_to(&command.clusters)?, ExitCode::SUCCESS);
    for control in command.controls() {
        for error in apply(&queue, &control)? {
            eprintln!("scancel: error: Kill job error on {error}");
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

/// Returns a message for each job or step that the caller has named in vain.
fn apply(queue: &Queue, control: &Control) -> anyhow::Result<Vec<String>> {
    if let Action::Signal { target: SignalTarget::Step(step), .. } = control.action {
        let listing = queue.query_all(&Query { filter: control.filter.clone(), ..Query::default() })?;
        let mut steps = listing.jobs.iter().flat_map(|it| &it.rows).flat_map(|it| &it.steps);
        if !steps.any(|it| it.id == step) {
            let unknown = |job| format!("job step id {job}.{step}: {}", explain(Refusal::Unknown));
            return Ok(control.filter.jobs.iter().map(unknown).collect());
        }
    }
    let mut errors = Vec::new();
    for (id, refusal) in queue.control(control)?.refused {
        let is_error = match refusal {
            Refusal::Unknown | Refusal::Ended if control.action == Action::Cancel => false,
            // A filter by name or state may also match the jobs of other users, which the caller did not mean.
            Refusal::Forbidden => !control.filter.jobs.is_empty() || !control.filter.users.is_empty(),
            _ => !control.filter.jobs.is_empty(),
        };
        errors.extend(is_error.then(|| format!("job id {id}: {}", explain(refusal))));
    }
    Ok(errors)
}
