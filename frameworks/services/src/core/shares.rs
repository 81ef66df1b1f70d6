//! Limits each team to its [`Share`] of the tables that all services share.

use std::collections::BTreeSet;

use mesos_auth::share::{Share, ShareExceeded};

use super::admission::{GROUPS_MAX, SERVICE_PORTS};
use super::index::service_ports;
use super::{Group, Request, Services};
use crate::definition::{App, PathId};

/// Every agent has a rule for each published port. Most ports are not a tenant's to take.
const PUBLISHED_PORTS_MAX: u64 = 4096;

/// What some services and groups take of each table, in the order of [`Services::tables`].
type Holdings = [u64; 5];

fn holdings<'a>(
    services: impl Iterator<Item = (&'a PathId, &'a App)>,
    groups: impl Iterator<Item = (&'a PathId, &'a Group)>,
) -> Holdings {
    let mut paths = BTreeSet::new();
    let mut add_path = |mut path: &'a str| {
        while path.len() > 1 && paths.insert(path) {
            path = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        }
    };
    let (mut settings, mut ports, mut published, mut addresses) = (0, 0, 0, 0);
    for (id, group) in groups {
        add_path(id.as_str());
        settings += 1 + group.dependencies.len();
    }
    for (id, service) in services {
        add_path(id.as_str().rsplit_once('/').map_or("", |(parent, _)| parent));
        ports += service_ports(service).len();
        published += service.published_ports().len();
        addresses += if service.extensions.network.stack { 1 + service.instances } else { 0 };
    }
    [paths.len(), settings, ports, published, addresses].map(|it| it as u64)
}

impl Services {
    /// Returns the name and the capacity of each table.
    fn tables(&self) -> [(&'static str, u64); 5] {
        [
            ("groups", GROUPS_MAX as u64),
            ("settings and dependencies of groups", GROUPS_MAX as u64),
            ("service ports", SERVICE_PORTS.len() as u64),
            ("published ports", PUBLISHED_PORTS_MAX),
            ("addresses for stacks", self.subnet().hosts().count() as u64 / 2),
        ]
    }

    /// Returns what is in `group` after `request`.
    fn holdings(&self, group: &PathId, request: &Request) -> Holdings {
        let kept = self.within(group).filter(|(id, _)| !request.services.contains_key(*id));
        let changed = request.services.iter().filter_map(|(id, it)| Some((id, it.as_ref()?)));
        let services =
            kept.map(|(id, it)| (id, &**it.service())).chain(changed.filter(|(id, _)| id.is_within(group)));
        let kept = self.settings_within(group).filter(|(id, _)| !request.groups.contains_key(*id));
        let changed = request.groups.iter().filter_map(|(id, it)| Some((id, it.as_ref()?)));
        holdings(services, kept.chain(changed.filter(|(id, _)| id.is_within(group))))
    }

    /// Checks what `request` adds to the top-level group of a team.
    pub(crate) fn check_share(&self, team: &PathId, request: &Request) -> Result<(), ShareExceeded> {
        let (own, wanted) = (self.holdings(team, &Request::default()), self.holdings(team, request));
        if own.iter().zip(wanted).all(|(own, wanted)| wanted <= *own) {
            return Ok(());
        }
        let used = self.holdings(&PathId::root(), &Request::default());
        self.tables().into_iter().enumerate().try_for_each(|(n, (what, capacity))| {
            Share { own: own[n], used: used[n], capacity }.check(
                wanted[n].saturating_sub(own[n]),
                &team.joined("/"),
                what,
            )
        })
    }
}
