//! Changes the membership of the masters' Raft group.

use std::collections::BTreeSet;

use anyhow::bail;
use mesos_cli::commands::jobs::session::QueueSession;
use mesos_cli::commands::submit::repair_shipments;
use mesos_cli::quorum::{Group, group, request, retry};
use mesos_detector::HostPort;

use crate::client::{ClusterFlags, authorized};
use crate::http::Response;

/// `change` is `add`, `remove` or `transfer`. Returns the masters that know the result.
pub(crate) fn change_membership(
    cluster: &ClusterFlags,
    change: &str,
    changed: HostPort,
) -> anyhow::Result<Vec<HostPort>> {
    let client = cluster.client()?;
    let masters = client.masters();
    // The leader reports whatever keeps this from listing the members.
    let members = if change == "add" { None } else { group(masters).ok() };
    let changed = members.and_then(|group| group.member_at(&changed)).unwrap_or(changed);
    // The files of batch jobs are not in the Raft log. A master hands them over while it is still a member.
    let queue = QueueSession::of(&client);
    let handed_over = (change == "remove").then(|| repair_shipments(&queue));
    // Membership changes are idempotent, so retrying is safe.
    let path = format!("/master/masters/{change}?master={changed}");
    let is_final = |response: &Response| response.status != 503;
    let response = authorized(retry(|| request(masters, "POST", &path, is_final), is_final)?)?;
    if response.status != 200 {
        bail!("{}", response.body.trim());
    }
    let name = changed.to_string();
    if let Some(lagging) = handed_over {
        warn_of_missing_files(lagging.map(|all| all.into_iter().filter(|it| *it != name).collect()));
    } else if change == "add" {
        warn_of_missing_files(retry(|| repair_shipments(&queue), |lagging| !lagging.contains(&name)));
    }
    // A removed master no longer knows the membership.
    let others: Vec<HostPort> = masters.iter().filter(|master| **master != changed).cloned().collect();
    let masters = if change == "remove" && !others.is_empty() { &others[..] } else { masters };
    let _ = retry(|| group(masters), Group::is_from_leader);
    Ok(masters.to_vec())
}

fn warn_of_missing_files(lagging: anyhow::Result<BTreeSet<String>>) {
    let problem = match lagging {
        Ok(masters) if masters.is_empty() => return,
        Ok(masters) => {
            format!("files of batch jobs could not be copied to {}", Vec::from_iter(masters).join(", "))
        }
        Err(error) => format!("cannot check that all masters have the files of batch jobs ({error:#})"),
    };
    eprintln!("warning: {problem}; keep `shipping/` in the work directories of replaced masters");
}
