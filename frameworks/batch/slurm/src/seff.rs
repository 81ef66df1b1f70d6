//! `seff`: how much of its CPUs and memory a job has used.

use mesos_batch_api::{Filter, Listing, Query, State};

use crate::record::{Record, state_names};
use crate::time::duration;
use crate::values::jobs;
use crate::{Clock, UsageError};

/// Returns the query for the job that the arguments name.
///
/// # Errors
/// Unless there is exactly one job ID.
pub fn query(args: &[String]) -> Result<Query, UsageError> {
    let id = match args {
        [id] if !id.starts_with('-') => id,
        [help] if help == "-h" || help == "--help" => {
            return Err(UsageError::Information(
                "Usage: seff ID\n\nShows how much of its CPUs and memory a job has used.".into(),
            ));
        }
        _ => return Err(UsageError::Incomplete("expected one job ID")),
    };
    let jobs = jobs(id).map_err(|it| UsageError::invalid("job id", id, it))?;
    Ok(Query {
        filter: Filter { jobs, ..Filter::default() },
        ended_since: Some(Default::default()),
        ..Query::default()
    })
}

/// Describes the last row of a listing. `group_of` returns the name of a user's primary group.
pub fn render(
    listing: &Listing,
    cluster: &str,
    clock: Clock,
    group_of: impl Fn(&str) -> String,
) -> Option<String> {
    let record = Record::all(listing, clock).pop()?;
    let (row, user, [state, _]) = (record.row, &record.job.owner.user, state_names(record.row.state));
    let mut lines = vec![format!("Job ID: {}", row.raw_id)];
    lines.extend(record.indices().map(|_| format!("Array Job ID: {}", record.id())));
    lines.extend([format!("Cluster: {cluster}"), format!("User/Group: {user}/{}", group_of(user))]);
    let exit =
        if row.state.is_terminal() { format!(" (exit code {})", row.exit.code) } else { String::new() };
    lines.push(format!("State: {state}{exit}"));
    match (record.n_nodes(), record.n_cpus()) {
        (_, 1) => lines.push("Cores: 1".to_owned()),
        (nodes, cpus) => {
            lines.extend([format!("Nodes: {nodes}"), format!("Cores per node: {}", cpus / nodes)])
        }
    }
    lines.extend(match row.state {
        State::Pending => vec!["Efficiency not available for jobs in the PENDING state.".to_owned()],
        _ => efficiency(&record),
    });
    Some(lines.join("\n") + "\n")
}

fn efficiency(record: &Record) -> Vec<String> {
    let percent = |part: f64, whole: f64| if whole > 0.0 { 100.0 * part / whole } else { 0.0 };
    let size =
        |mib: f64| if mib < 1024.0 { format!("{mib:.2} MB") } else { format!("{:.2} GB", mib / 1024.0) };
    let (usage, core_secs) = (&record.row.usage, record.n_cpus() * record.elapsed_secs());
    // Peak memory is measured per node.
    let (peak, mib) = (
        usage.peak_memory_kib as f64 / 1024.0,
        record.row.nodes.iter().map(|it| it.mem_mib).max().unwrap_or(0) as f64,
    );
    vec![
        format!("CPU Utilized: {}", duration(usage.cpu_ms / 1000)),
        format!(
            "CPU Efficiency: {:.2}% of {} core-walltime",
            percent(usage.cpu_ms as f64 / 1000.0, core_secs as f64),
            duration(core_secs)
        ),
        format!("Job Wall-clock time: {}", duration(record.elapsed_secs())),
        format!("Memory Utilized: {}", size(peak)),
        format!("Memory Efficiency: {:.2}% of {}", percent(peak, mib), size(mib)),
    ]
}
