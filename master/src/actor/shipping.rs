//! Relays the chunks of a shipped program from a driver to the agents. See [`mesos_api::shipping`].

use std::collections::BTreeMap;

use libprocess::{Context, Future, Upid};
use mesos_api::internal::{ProgramChunkMessage, ReadProgramMessage};
use mesos_api::shipping::{CHUNK_MAX, READ_TIMEOUT};

use super::Master;

/// The maximum number of pending reads per driver. The scheduler's calls queue behind the chunks on the same link.
const PENDING_MAX: usize = 8;

/// The number of pending reads, by driver.
pub(super) type PendingReads = BTreeMap<Upid, usize>;

impl Master {
    pub(super) fn read_program(
        &mut self,
        read: ReadProgramMessage,
        ctx: &mut Context<Self>,
    ) -> Future<ProgramChunkMessage> {
        let agent = self.cluster.agents.get(&read.agent_id);
        let is_agent =
            agent.zip(ctx.sender()).is_some_and(|(agent, asker)| asker.is_on_same_node(&agent.pid));
        let driver = self.cluster.frameworks.get(&read.framework_id).and_then(|framework| framework.pid());
        let has_room = |driver: &Upid| self.program_reads.get(driver).is_none_or(|n| *n < PENDING_MAX);
        let Some(driver) = driver.filter(|driver| is_agent && has_room(driver)).cloned() else {
            return Future::ready(ProgramChunkMessage::default());
        };
        *self.program_reads.entry(driver.clone()).or_default() += 1;
        let chunk = ctx.ask(&driver, read, READ_TIMEOUT);
        ctx.map(chunk.outcome(), move |master, chunk, _| {
            if let Some(n @ 2..) = master.program_reads.remove(&driver) {
                master.program_reads.insert(driver, n - 1);
            }
            chunk.ok().filter(|chunk| chunk.data().len() <= CHUNK_MAX).unwrap_or_default()
        })
    }
}
