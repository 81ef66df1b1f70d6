//! Decides whether a revision has taken effect although a silent machine still has old instances.
//!
//! An old version behind the same port is what any upgrade has for a while. So only the revision that changes where a port leads
//! fails, and a dead machine does not fail each later deploy.

use std::collections::BTreeSet;

use mesos_discovery::{Protocol, StrandedPort};

use crate::core::{Revision, Stack};
use crate::stacks::RevisionState;

/// A way from a published port to the instances of a service.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Route<'a> {
    service: &'a str,
    port: (u16, Protocol),
    target: u16,
    /// A public port also has a route from loopback.
    is_from_loopback: bool,
}

/// The routes of a revision, and of those before it back to a good one. No other has been checked.
pub(super) struct PortChange<'a> {
    before: BTreeSet<Route<'a>>,
    after: BTreeSet<Route<'a>>,
}

impl<'a> PortChange<'a> {
    pub(super) fn of(stack: &'a Stack, number: u64) -> PortChange<'a> {
        let mut revisions = stack.revisions().iter().rev().filter(|it| it.number <= number);
        let after = revisions.next().map(|it| routes(stack, it)).unwrap_or_default();
        let mut before = BTreeSet::new();
        for revision in revisions {
            before.extend(routes(stack, revision));
            if revision.state == RevisionState::Good {
                break;
            }
        }
        PortChange { before, after }
    }

    /// Returns whether the port keeps a route that the revision has removed, or leads to another service than the one that gets it.
    pub(super) fn is_undone_by(&self, stranded: &StrandedPort) -> bool {
        let has_port = |it: &&Route| it.port == (stranded.port, stranded.protocol);
        self.before.difference(&self.after).filter(has_port).any(|it| it.service == stranded.service)
            || self.after.difference(&self.before).filter(has_port).any(|it| it.service != stranded.service)
    }
}

fn routes<'a>(stack: &'a Stack, revision: &'a Revision) -> BTreeSet<Route<'a>> {
    let mut routes = BTreeSet::new();
    for (id, spec) in stack.specs_of(revision).filter(|(_, it)| it.written.instances > 0) {
        let network = &spec.written.template.network;
        for (published, index) in network.published_ports() {
            let (service, port) = (id.as_str(), (published.port, published.protocol));
            for is_from_loopback in [true, published.loopback_only] {
                routes.insert(Route { service, port, target: network.ports[index].target, is_from_loopback });
            }
        }
    }
    routes
}
