//! The nftables tables that guard host ports. A reload of the firewall deletes all tables, so a thread installs them again.

use std::collections::BTreeMap;
use std::sync::{Mutex, Once};

use super::firewall::{nft, run};
use super::{BridgeError, REPAIR_INTERVAL};
use crate::network::cni::lock;

/// The chains of each table, by its line in `nft list tables`.
static TABLES: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// Replaces `table`, such as `table inet name`, in one transaction. Blocks.
pub(super) fn install(table: &str, chains: &str) -> Result<(), BridgeError> {
    let mut tables = lock(&TABLES);
    replace(table, chains)?;
    tables.insert(table.to_owned(), chains.to_owned());
    start_repairs();
    Ok(())
}

/// Deletes `table` if it exists. Blocks.
pub(super) fn remove(table: &str) -> Result<(), BridgeError> {
    let mut tables = lock(&TABLES);
    tables.remove(table);
    nft(&format!("add {table}\ndelete {table}\n"))
}

fn replace(table: &str, chains: &str) -> Result<(), BridgeError> {
    nft(&format!("add {table}\ndelete {table}\n{table} {{\n{chains}\n}}\n"))
}

#[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
fn start_repairs() {
    static STARTED: Once = Once::new();
    let repair_forever = || loop {
        std::thread::sleep(REPAIR_INTERVAL);
        if let Err(error) = repair() {
            tracing::warn!(%error, "cannot restore the firewall rules that guard host ports");
        }
    };
    STARTED.call_once(|| {
        if let Err(error) = std::thread::Builder::new().name("port-guards".to_owned()).spawn(repair_forever) {
            tracing::warn!(%error, "cannot watch the firewall rules that guard host ports");
        }
    });
}

fn repair() -> Result<(), BridgeError> {
    let tables = lock(&TABLES);
    if tables.is_empty() {
        return Ok(());
    }
    let present = run("nft", "list tables", "")?;
    for (table, chains) in tables.iter().filter(|(table, _)| !present.lines().any(|it| it == *table)) {
        tracing::warn!("restoring the deleted firewall rules of `{table}`");
        replace(table, chains)?;
    }
    Ok(())
}
