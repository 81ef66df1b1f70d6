//! Keeps a restore from ending a cluster that still works. A restored master fences the masters in its backup.

use std::path::Path;

use anyhow::bail;
use libprocess::Tls;
use mesos_client::HttpClient;
use mesos_detector::{HostPort, Lineage};
use serde::Deserialize;

use crate::error::CommandError;

/// The response of `/master/leader`, which needs no credentials.
#[derive(Deserialize)]
struct LeaderResponse {
    lineage: Option<String>,
}

/// Fails if a master in `copy`, a backup file or a registry's directory, knows of a leader of that cluster.
pub(super) fn refuse_if_any(copy: &Path) -> anyhow::Result<()> {
    let (lineage, masters) = mesos_master::masters_in(copy)?;
    // A spare machine may not have the cluster's CA. Nothing secret is sent, and an answer can only stop the restore.
    let clients = [HttpClient::new().with_tls(&Tls::anonymous(None))?, HttpClient::new()];
    let masters = masters.iter().filter_map(|master| master.parse::<HostPort>().ok());
    // In parallel, because each dead machine takes a timeout.
    let mut probes = Vec::new();
    for master in masters {
        for client in clients.clone() {
            let asked = master.clone();
            probes.push((master.clone(), std::thread::spawn(move || has_leader(&client, &asked, lineage))));
        }
    }
    for (master, probe) in probes {
        if probe.join().unwrap_or(false) {
            bail!(CommandError::Conflict(format!(
                "nothing was restored: {master} answers, and its cluster has a leader, which a restore would depose. To test the backup, \
                 pass --rehearsal. To go back to it, first stop the masters"
            )));
        }
    }
    Ok(())
}

fn has_leader(client: &HttpClient, master: &HostPort, restored: Lineage) -> bool {
    let body = client.send(master, "GET", "/master/leader", "").and_then(|response| response.into_ok_body());
    let Some(response) = body.ok().and_then(|body| serde_json::from_str::<LeaderResponse>(&body).ok()) else {
        return false;
    };
    // A master that has lost its disk may lead a new cluster. One that does not say is taken for this cluster's.
    let lineage = response.lineage.as_deref().and_then(Lineage::parse);
    lineage.is_none_or(|lineage| lineage.cluster == restored.cluster)
}
