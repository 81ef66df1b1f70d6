//! Serves and keeps the [archives of large mounts](mesos_batch_shipping::mount), which are in the masters' store of shipped files.

use std::collections::BTreeSet;
use std::time::Duration;

use libprocess::Future;
use mesos_api::internal::{ProgramChunkMessage, ReadProgramMessage};
use mesos_batch_shipping::protocol::{Data, Reply, parse_hash};
use mesos_batch_shipping::store::{self, MountId};

use super::{Calls, ServiceScheduler};
use crate::spec::{MountArchive, PathId, ServiceSpec};

/// The store keeps a new archive for days without being told to.
const RETAIN_INTERVAL: Duration = Duration::from_mins(5);

fn archives(spec: &ServiceSpec) -> impl Iterator<Item = &MountArchive> {
    spec.template.files.values().filter_map(|mount| mount.archive.as_ref())
}

fn mount_id(service: &PathId, archive: &MountArchive) -> Option<MountId> {
    Some(MountId { group: service.parts().next()?.to_owned(), index: parse_hash(&archive.index)? })
}

impl ServiceScheduler {
    /// Tells the store which archives an instance or a rollback may need.
    pub(super) fn retain_archives(&mut self, calls: &mut Calls<'_>) {
        let Some(store) = &self.shipments else { return };
        let kept = self.services.stacks.values().flat_map(|stack| stack.kept_specs());
        let live = self
            .services
            .all
            .iter()
            .flat_map(|(id, managed)| managed.live_specs().map(move |spec| (id, spec)));
        let mut needed = BTreeSet::new();
        for (id, spec) in kept.chain(live) {
            needed.extend(archives(spec).filter_map(|archive| mount_id(id, archive)));
        }
        store::retain_mounts(store, needed);
        calls.after(RETAIN_INTERVAL, Self::retain_archives);
    }

    /// An agent gets only the archives of its own instances, and only from their team's files.
    pub(super) fn read_archive(&self, read: &ReadProgramMessage) -> Option<Future<ProgramChunkMessage>> {
        // The executor of a command has the ID of its task.
        let (id, instance) = self.services.instance(read.executor_id.as_ref()?.as_str())?;
        if instance.agent_id != read.agent_id {
            return None;
        }
        let spec = self.services.all.get(id)?.spec_of(instance);
        let mount = mount_id(id, archives(spec).find(|archive| archive.sha256 == read.digest)?)?;
        let service = id.clone();
        Some(store::read_mount(self.shipments.as_ref()?, mount, read.offset).map(move |reply| match reply {
            Reply::Data(Data(bytes)) => ProgramChunkMessage { data: Some(bytes.into()), not_found: None },
            Reply::Missing => {
                tracing::warn!(%service, "the masters lack the files of a mount; deploy the stack again");
                ProgramChunkMessage { data: None, not_found: Some(true) }
            }
            // The agent asks again.
            _ => ProgramChunkMessage::default(),
        }))
    }
}
