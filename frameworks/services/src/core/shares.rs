//! Limits each team to its [`Share`] of the tables that all services share.

use mesos_auth::share::{Share, ShareExceeded};

use super::admission::SERVICE_PORTS;
use super::{Request, Services};
use crate::spec::PathId;

/// Every agent has a rule for each published port. Most ports are not a tenant's to take.
const PUBLISHED_PORTS_MAX: u64 = 4096;

/// Checks what a request adds to the top-level group of `team`. `tables` has the name and the capacity of each table, and
/// `holdings` returns what a group takes of each, after the request or else before it.
pub(crate) fn check_shares<const N: usize>(
    team: &PathId,
    tables: [(&'static str, u64); N],
    holdings: impl Fn(&PathId, bool) -> [usize; N],
) -> Result<(), ShareExceeded> {
    let (own, wanted) = (holdings(team, false), holdings(team, true));
    if own.iter().zip(wanted).all(|(own, wanted)| wanted <= *own) {
        return Ok(());
    }
    let used = holdings(&PathId::root(), false);
    tables.into_iter().enumerate().try_for_each(|(n, (what, capacity))| {
        let share = Share { own: own[n] as u64, used: used[n] as u64, capacity };
        share.check(wanted[n].saturating_sub(own[n]) as u64, &team.joined("/"), what)
    })
}

impl Services {
    /// Checks the ports and addresses that `request` adds to the top-level group of a team.
    pub(crate) fn check_share(&self, team: &PathId, request: &Request) -> Result<(), ShareExceeded> {
        let tables = [
            ("service ports", SERVICE_PORTS.len() as u64),
            ("published ports", PUBLISHED_PORTS_MAX),
            ("overlay addresses", self.subnet().hosts().count() as u64 / 2),
        ];
        let nothing = Request::default();
        check_shares(team, tables, |group, is_after| {
            let (mut ports, mut published, mut addresses) = (0, 0, 0);
            for (_, service) in self.within_after(group, if is_after { request } else { &nothing }) {
                let network = &service.template.network;
                ports += network.ports.len();
                published += network.published_ports().len();
                addresses += if service.has_virtual_ip() { 1 + service.instances } else { 0 };
            }
            [ports, published, addresses]
        })
    }
}
