//! Anti-entropy: copies records to the masters that lack them, because they are new or have missed writes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use super::disk::{SUMMARIES_MAX, ShipmentKey, Summary};
use super::{Replicate, UNAVAILABLE};
use crate::protocol::{Reply, Request};
use crate::{Remote, ShipError, Transport};

/// Blocking access to the disk of one master. The methods return `None` if the master does not respond.
pub(crate) trait Replica: Sync {
    fn summaries(&self, after: Option<ShipmentKey>) -> Option<Vec<Summary>>;
    fn perform(&self, message: Replicate) -> Option<Reply>;
}

/// Gives each master the records of all others. Returns the names of the masters that may still lack some.
pub(crate) fn repair(masters: &BTreeMap<String, impl Replica>) -> BTreeSet<String> {
    let mut inventories: Vec<_> =
        masters.iter().filter_map(|(name, it)| Some((name, it, inventory(it)?))).collect();
    let keys: BTreeSet<_> = inventories.iter().flat_map(|(.., all)| all.keys().copied()).collect();
    let mut lagging = BTreeSet::new();
    for key in &keys {
        let summaries = inventories.iter().map(|(.., all)| all.get(key));
        if BTreeSet::from_iter(summaries.clone().map(|it| it.map(|it| it.digest))).len() <= 1 {
            continue;
        }
        let modified = summaries.flatten().map(|it| it.modified).max();
        let mut copies = Vec::new();
        // A master that has stopped responding would cost a timeout for each shipment.
        inventories.retain(|&(name, replica, _)| {
            let copy = ShipmentCopy { name, replica, key: *key, modified, records: BTreeSet::new() };
            let records = copy.remote().records().map(BTreeSet::from_iter);
            records.map(|records| copies.push(ShipmentCopy { records, ..copy })).is_ok()
        });
        for copy in &copies {
            if let Err(error) = copy.complete_from(&copies)
                && lagging.insert(copy.name.to_owned())
            {
                tracing::warn!(master = copy.name, %error, "cannot copy shipped files");
            }
        }
    }
    let is_silent = |name: &&String| inventories.iter().all(|(it, ..)| it != name);
    lagging.extend(masters.keys().filter(|name| !keys.is_empty() && is_silent(name)).cloned());
    lagging
}

fn inventory(replica: &impl Replica) -> Option<BTreeMap<ShipmentKey, Summary>> {
    let mut all = BTreeMap::new();
    loop {
        let page = replica.summaries(all.keys().next_back().copied())?;
        let is_last = page.len() < SUMMARIES_MAX;
        all.extend(page.into_iter().map(|it| (it.key, it)));
        if is_last {
            return Some(all);
        }
    }
}

/// One master's copy of a shipment.
struct ShipmentCopy<'a> {
    name: &'a str,
    replica: &'a dyn Replica,
    key: ShipmentKey,
    /// The latest use on any master.
    modified: Option<SystemTime>,
    records: BTreeSet<String>,
}

impl ShipmentCopy<'_> {
    fn remote(&self) -> Remote<'_> {
        Remote::new(self, self.key.id)
    }

    /// If a source fails, the next one supplies its records.
    fn complete_from(&self, sources: &[Self]) -> Result<(), ShipError> {
        let mut missing: BTreeSet<_> =
            sources.iter().flat_map(|it| it.records.difference(&self.records)).collect();
        let mut result = Ok(());
        for source in sources {
            result = result.and(source.records.iter().try_for_each(|record| {
                if missing.contains(record) {
                    source.remote().copy(std::slice::from_ref(record), self.remote())?;
                    missing.remove(record);
                }
                Ok(())
            }));
        }
        if missing.is_empty() { Ok(()) } else { result }
    }
}

impl Transport for ShipmentCopy<'_> {
    fn call(&self, requests: &[Request]) -> Result<Vec<Reply>, ShipError> {
        let Some(request) = requests.first().cloned() else { return Ok(Vec::new()) };
        let message = Replicate { owner: self.key.owner, request, quota: None, modified: self.modified };
        Ok(vec![self.replica.perform(message).unwrap_or(UNAVAILABLE)])
    }
}
