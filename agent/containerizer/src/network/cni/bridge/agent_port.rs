//! Keeps tasks from posing as their agent while it is down.
//!
//! Executors connect to their agent's port without TLS, and trust whatever answers there. An nftables rule therefore drops
//! the packets that any user but root sends from that port. It outlives the agent, as the executors do.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::unistd::geteuid;

use super::firewall::require_nftables;
use super::guards;

/// Installs the rule for the agent that uses `work_dir`, or replaces it. Does nothing without root, because tasks then
/// run as the agent's own user. Blocks.
pub fn reserve(work_dir: &Path, port: u16) {
    let Some(table) = table(work_dir) else { return };
    let chain = format!(
        "chain output {{\ntype filter hook output priority -350\ntcp sport {port} meta skuid != 0 drop\n}}"
    );
    if let Err(error) = require_nftables().and_then(|()| guards::install(&table, &chain)) {
        tracing::warn!(%error, "cannot keep tasks off port {port} while this agent is down; see docs/security.md");
    }
}

/// Removes the rule, once no executor is left. Blocks.
pub fn release(work_dir: &Path) {
    if let Some(table) = table(work_dir) {
        // Fails without nftables.
        let _ = guards::remove(&table);
    }
}

fn table(work_dir: &Path) -> Option<String> {
    let found = work_dir.metadata().ok().filter(|_| geteuid().is_root())?;
    Some(format!("table inet mesos_port_{:x}_{:x}", found.dev(), found.ino()))
}
