//! What tasks use of their GPUs, as their agents have last measured it.

use mesos_api::usage::{INTERVAL_SECS, Sample, UsageHistory};

use crate::client::{Client, with_query};
use crate::output::{megabytes, now};

/// Describes the usage of a subject of `GET /usage`, such as `[("job", "12")]`: `87 % busy, 3.2 GB`. Returns `None` if it has no
/// GPUs, has not been measured lately, or may not be seen.
pub(crate) fn current(client: &Client, subject: &[(&str, &str)]) -> Option<String> {
    let history: UsageHistory = client.get_json(&with_query("/usage", subject)).ok()?;
    let latest = history.series.values().next()?.last()?;
    // The masters' clock may differ a little from this machine's.
    let is_current = now() - (latest.time as f64) < 4.0 * INTERVAL_SECS as f64;
    if is_current { describe(latest) } else { None }
}

fn describe(sample: &Sample) -> Option<String> {
    let busy = sample.gpus.map(|gpus| format!("{:.0} % busy", 100.0 * gpus));
    let parts = Vec::from_iter(busy.into_iter().chain(sample.gpu_mem.map(|mib| megabytes(mib.into()))));
    (!parts.is_empty()).then(|| parts.join(", "))
}
