//! Keeps instances with the same fixed port on different machines. Offers cannot, because the port need not be a resource,
//! and because several agents may share a machine.

use std::collections::BTreeSet;

use super::pool::Mismatch;
use super::{Instance, Services, Timestamp};
use crate::spec::PathId;

/// The machines on which a fixed port of one service is taken. `None` if the service has no fixed ports.
pub(super) struct BusyMachines(Option<BTreeSet<String>>);

impl BusyMachines {
    /// Takes the ports on the machine of a new instance.
    pub(super) fn claim(&mut self, instance: &Instance) -> Result<(), Mismatch> {
        let is_free = self.0.as_mut().is_none_or(|it| it.insert(instance.machine()));
        if is_free { Ok(()) } else { Err(Mismatch::InsufficientPorts) }
    }
}

impl Services {
    pub(super) fn busy_machines(&self, id: &PathId, version: Timestamp) -> BusyMachines {
        let service = self.all.get(id).map(|it| it.launched_as(version).0);
        let fixed =
            service.as_ref().map(|it| it.template.network.unmanaged_ports()).filter(|it| !it.is_empty());
        BusyMachines(fixed.map(|fixed| {
            let holds_one = |it: &&Instance| {
                it.task
                    .iter()
                    .filter(|it| !it.has_terminated())
                    .flat_map(|it| &it.ports)
                    .any(|it| fixed.contains(it))
            };
            self.all
                .values()
                .flat_map(|it| it.instances.values())
                .filter(holds_one)
                .map(Instance::machine)
                .collect()
        }))
    }
}
