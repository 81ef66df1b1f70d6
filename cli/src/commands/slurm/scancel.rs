//! `scancel`.

use std::process::ExitCode;

use mesos_batch_api::{Action, Refusal};
use mesos_slurm::scancel::Scancel;

use super::connection::connect_to;
use super::scontrol::explain;

pub(super) fn run(args: &[String]) -> anyhow::Result<ExitCode> {
    let command = Scancel::parse(args)?;
    let Some(control) = command.control() else { return Ok(ExitCode::SUCCESS) };
    let mut code = ExitCode::SUCCESS;
    for (id, refusal) in connect_to(&command.clusters)?.control(&control)?.refused {
        let is_error = match refusal {
            Refusal::Unknown | Refusal::Ended if control.action == Action::Cancel => false,
            // A filter by name or state may also match the jobs of other users, which the caller did not mean.
            Refusal::Forbidden => !control.filter.jobs.is_empty() || !control.filter.users.is_empty(),
            _ => !control.filter.jobs.is_empty(),
        };
        if is_error {
            eprintln!("scancel: error: Kill job error on job id {id}: {}", explain(refusal));
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}
