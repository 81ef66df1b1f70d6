//! Chooses dynamic host ports. Load balancers and DNS caches keep sending requests to the port of an instance that has
//! stopped, so that port is the last choice.

use std::collections::VecDeque;

use mesos_api::resources::Value;
use mesos_driver::OfferRemainder;

use super::pool::Access;

/// The number of freed ports remembered per agent.
const FREED_MAX: usize = 256;

/// The port history of one agent. Ports are assigned in rotation, because random ports would fragment the ranges of
/// every offer.
#[derive(Default)]
pub(super) struct HostPorts {
    /// Selects the first port. It is random, because the history of the previous scheduler is unknown.
    seed: u64,
    last: Option<u16>,
    /// The oldest first.
    freed: VecDeque<u16>,
}

impl HostPorts {
    pub(super) fn new(seed: u64) -> HostPorts {
        HostPorts { seed, ..HostPorts::default() }
    }

    pub(super) fn free(&mut self, port: u16) {
        self.freed.retain(|it| *it != port);
        self.freed.push_back(port);
        if self.freed.len() > FREED_MAX {
            self.freed.pop_front();
        }
    }

    /// Chooses a port that is not one of the instance's `fixed` ports. Reserved ports come first.
    pub(super) fn choose(&mut self, pool: &OfferRemainder, access: Access<'_>, fixed: &[u16]) -> Option<u16> {
        let mut entries =
            pool.resources().iter().filter(|it| it.name().as_str() == "ports" && access.allows(it));
        let port = entries.find_map(|entry| {
            let Value::Ranges(ranges) = entry.value() else { return None };
            let ranges = ranges.iter().filter_map(|it| {
                Some((u16::try_from(it.begin.max(1)).ok()?, u16::try_from(it.end).unwrap_or(u16::MAX)))
            });
            self.next(&ranges.collect::<Vec<_>>(), fixed)
        })?;
        self.last = Some(port);
        Some(port)
    }

    /// `ranges` are inclusive and ascending.
    fn next(&self, ranges: &[(u16, u16)], fixed: &[u16]) -> Option<u16> {
        let from = |start: u16| ranges.iter().flat_map(move |&(begin, end)| begin.max(start)..=end);
        let start = match self.last {
            Some(last) => last.wrapping_add(1),
            None => from(0).nth((self.seed as usize).checked_rem(from(0).count())?)?,
        };
        let unused = from(start).chain(from(0)).filter(|port| !self.freed.contains(port));
        let is_offered = |port: &u16| ranges.iter().any(|(begin, end)| (begin..=end).contains(&port));
        unused.chain(self.freed.iter().copied().filter(is_offered)).find(|port| !fixed.contains(port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freed_ports_come_last_and_the_oldest_first() {
        let mut ports = HostPorts { last: Some(10), ..HostPorts::default() };
        assert_eq!(ports.next(&[(10, 12)], &[]), Some(11));
        ports.free(12);
        ports.free(11);
        assert_eq!(ports.next(&[(10, 12)], &[]), Some(10));
        assert_eq!(ports.next(&[(10, 12)], &[10]), Some(12));
        assert_eq!(ports.next(&[(11, 11)], &[]), Some(11));
        assert_eq!(ports.next(&[(11, 11)], &[11]), None);
    }

    #[test]
    fn the_seed_selects_the_first_port() {
        let first = |seed| HostPorts::new(seed).next(&[(10, 11), (20, 20)], &[]);
        assert_eq!([0, 1, 2, 3].map(first), [10, 11, 20, 10].map(Some));
    }
}
