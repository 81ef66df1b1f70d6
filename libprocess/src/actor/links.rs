//! The link table: which processes to notify when a process exits.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use super::upid::{Upid, UpidMap, UpidSet};
use crate::base::reason::ExitReason;
use crate::net::Address;

/// A link is closed after this much silence, to free its resources. This is far longer than the processes'
/// own timeouts, and about as long as TCP retransmits by default.
pub(crate) const SILENCE_LIMIT: Duration = Duration::from_mins(15);

/// What is known about a node when its connection is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Its processes are gone: it refuses connections, or has restarted.
    Node,
    /// Its processes may still run.
    Connection,
}

/// The links created by one node's processes. Results are sorted, so that simulations are deterministic.
#[derive(Default)]
pub(crate) struct Links {
    linkers: UpidMap<UpidSet>,
    linkees: UpidMap<UpidSet>,
    remote: HashMap<Address, BTreeSet<Upid>>,
    /// The nodes whose connection is open but silent.
    unresponsive: HashSet<Address>,
    /// For each proxy, the linkers that know that the process behind it is unresponsive.
    warned: UpidMap<UpidSet>,
}

impl Links {
    pub(crate) fn add(&mut self, linker: &Upid, linkee: &Upid, remote: bool) {
        self.linkers.entry(linkee.clone()).or_default().insert(linker.clone());
        self.linkees.entry(linker.clone()).or_default().insert(linkee.clone());
        if remote {
            self.remote.entry(linkee.address()).or_default().insert(linkee.clone());
        }
    }

    /// Removes all links to the exited `linkee`, and returns their linkers.
    pub(crate) fn take_linkers(&mut self, linkee: &Upid) -> Vec<Upid> {
        let Some(linkers) = self.linkers.remove(linkee) else { return Vec::new() };
        self.warned.remove(linkee);
        let mut linkers: Vec<Upid> = linkers.into_iter().collect();
        linkers.sort_unstable();
        for linker in &linkers {
            if let Some(linkees) = self.linkees.get_mut(linker) {
                linkees.remove(linkee);
                if linkees.is_empty() {
                    self.linkees.remove(linker);
                }
            }
        }
        self.forget_remote(linkee);
        linkers
    }

    /// Removes all links created by the exited `linker`.
    pub(crate) fn forget_linker(&mut self, linker: &Upid) {
        for linkee in self.linkees.remove(linker).unwrap_or_default() {
            self.remove_linker_of(&linkee, linker);
        }
    }

    pub(crate) fn remove(&mut self, linker: &Upid, linkee: &Upid) {
        if self.linkees.get_mut(linker).is_some_and(|linkees| linkees.remove(linkee)) {
            self.remove_linker_of(linkee, linker);
        }
    }

    fn remove_linker_of(&mut self, linkee: &Upid, linker: &Upid) {
        if let Some(linkers) = self.linkers.get_mut(linkee) {
            linkers.remove(linker);
            self.warned.get_mut(linkee).map(|warned| warned.remove(linker));
            if linkers.is_empty() {
                self.linkers.remove(linkee);
                self.warned.remove(linkee);
                self.forget_remote(linkee);
            }
        }
    }

    /// Removes all links to processes on the lost node at `address`, and returns each linkee with its
    /// linkers.
    pub(crate) fn take_linkers_at(&mut self, address: Address) -> Vec<(Upid, Vec<Upid>)> {
        self.unresponsive.remove(&address);
        let linkees = self.remote.get(&address).cloned().unwrap_or_default();
        linkees
            .into_iter()
            .map(|linkee| {
                let linkers = self.take_linkers(&linkee);
                (linkee, linkers)
            })
            .collect()
    }

    pub(crate) fn is_unresponsive(&self, address: Address) -> bool {
        self.unresponsive.contains(&address)
    }

    /// Records whether a node is responsive. On a change, returns the links to its processes as (linkee,
    /// linker).
    pub(crate) fn set_responsive(&mut self, address: Address, is_responsive: bool) -> Vec<(Upid, Upid)> {
        let has_changed = if is_responsive {
            self.unresponsive.remove(&address)
        } else {
            self.unresponsive.insert(address)
        };
        let mut links = Vec::new();
        for linkee in self.remote.get(&address).filter(|_| has_changed).into_iter().flatten() {
            self.warned.remove(linkee);
            let linkers = self.linkers.get(linkee).into_iter().flatten();
            links.extend(linkers.map(|linker| (linkee.clone(), linker.clone())));
        }
        links.sort_unstable();
        links
    }

    /// Records whether the process behind `proxy` is responsive. Returns the linkers for which that is news.
    pub(crate) fn set_proxy_responsive(&mut self, proxy: &Upid, is_responsive: bool) -> Vec<Upid> {
        let warned = self.warned.remove(proxy).unwrap_or_default();
        let Some(linkers) = self.linkers.get(proxy) else { return Vec::new() };
        let mut changed =
            Vec::from_iter(linkers.iter().filter(|it| warned.contains(it) == is_responsive).cloned());
        changed.sort_unstable();
        if !is_responsive {
            self.warned.insert(proxy.clone(), linkers.clone());
        }
        changed
    }

    fn forget_remote(&mut self, linkee: &Upid) {
        if self.remote.is_empty() {
            return;
        }
        if let Some(linkees) = self.remote.get_mut(&linkee.address()) {
            linkees.remove(linkee);
            if linkees.is_empty() {
                self.remote.remove(&linkee.address());
            }
        }
    }
}

impl From<Loss> for ExitReason {
    fn from(loss: Loss) -> ExitReason {
        match loss {
            Loss::Node => ExitReason::NodeDown,
            Loss::Connection => ExitReason::ConnectionLost,
        }
    }
}
