//! Relays the chunks of a shipped program from a driver to the agents. See [`mesos_api::shipping`].

use std::collections::BTreeMap;

use libprocess::{Context, Future, Peer, Process, Upid};
use mesos_api::internal::{ProgramChunkMessage, ReadProgramMessage};
use mesos_api::shipping::{CHUNK_MAX, READ_TIMEOUT};

use crate::LocalMaster;

/// The maximum number of pending reads per driver. The scheduler's calls queue behind the chunks on the same link.
const PENDING_MAX: usize = 8;
/// The maximum number of reads that wait for the master's snapshot.
const CHECKING_MAX: usize = 64;

pub(crate) struct ProgramRelay {
    master: LocalMaster,
    n_checking: usize,
    /// The number of pending reads, by driver.
    n_pending: BTreeMap<Upid, usize>,
}

impl Process for ProgramRelay {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.open_to(&[Peer::Member], |ctx| ctx.install_ask(Self::read_program));
    }
}

impl ProgramRelay {
    pub(crate) fn new(master: LocalMaster) -> ProgramRelay {
        ProgramRelay { master, n_checking: 0, n_pending: BTreeMap::new() }
    }

    fn read_program(
        &mut self,
        read: ReadProgramMessage,
        ctx: &mut Context<Self>,
    ) -> Future<ProgramChunkMessage> {
        if self.n_checking >= CHECKING_MAX {
            return Future::ready(ProgramChunkMessage::default());
        }
        self.n_checking += 1;
        let asker = ctx.sender();
        ctx.and_then(self.master.snapshot(), move |this, cluster, ctx| {
            this.n_checking -= 1;
            let driver = cluster.ok().and_then(|cluster| {
                let agent = cluster.agent(&read.agent_id)?;
                asker.filter(|asker| agent.hosts(asker))?;
                cluster.framework(&read.framework_id)?.pid().cloned()
            });
            this.ask_driver(driver, read, ctx)
        })
    }

    /// An empty chunk makes the agent retry.
    fn ask_driver(
        &mut self,
        driver: Option<Upid>,
        read: ReadProgramMessage,
        ctx: &mut Context<Self>,
    ) -> Future<ProgramChunkMessage> {
        let Some(driver) =
            driver.filter(|driver| self.n_pending.get(driver).is_none_or(|n| *n < PENDING_MAX))
        else {
            return Future::ready(ProgramChunkMessage::default());
        };
        *self.n_pending.entry(driver.clone()).or_default() += 1;
        let chunk = ctx.ask(&driver, read, READ_TIMEOUT);
        ctx.map(chunk.outcome(), move |this, chunk, _| {
            if let Some(n @ 2..) = this.n_pending.remove(&driver) {
                this.n_pending.insert(driver, n - 1);
            }
            chunk.ok().filter(|chunk| chunk.data().len() <= CHUNK_MAX).unwrap_or_default()
        })
    }
}
