//! Copies the service table from the leading master, so that every master answers DNS, even without a leader.

use std::path::PathBuf;
use std::time::Duration;

use libprocess::{Context, Process, Upid};
use mesos_detector::{CONTENDER, LeaderIs, WatchLeader};
use mesos_discovery::{TableRequest, TableUpdate, VersionedTable};

use super::{NameServer, Names};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(3);

/// The actor that feeds a master's [`NameServer`] while the scheduler is not active on its node.
pub struct NameReplica {
    server: NameServer,
    file: Option<PathBuf>,
    leader: Option<Upid>,
    replica: VersionedTable,
    names: Names,
}

impl NameReplica {
    /// Serves the table in `file` until a leader sends a newer one, which is then saved there. Blocks to read the file.
    pub fn new(server: NameServer, file: Option<PathBuf>) -> NameReplica {
        let replica = file.as_deref().map(VersionedTable::load).unwrap_or_default();
        let mut names = Names::default();
        names.refresh(replica.table(), replica.table().services.keys());
        if replica.revision().is_some() {
            server.set_replica(names.clone());
        }
        NameReplica { server, file, leader: None, replica, names }
    }

    fn leader_is(&mut self, from: &Upid, message: LeaderIs, ctx: &mut Context<Self>) {
        if from.is_on_same_node(ctx.upid()) {
            self.leader = message.leader.map(|it| it.pid);
        }
    }

    fn poll(&mut self, ctx: &mut Context<Self>) {
        let Some(leader) = &self.leader else { return Self::poll_later(ctx) };
        let reply = ctx.ask(
            leader.with_id(mesos_discovery::RELAY_ID),
            TableRequest { since: self.replica.revision() },
            TIMEOUT,
        );
        ctx.then(reply, |this, reply, ctx| match reply {
            Ok(update) => this.apply(update, ctx),
            Err(_) => Self::poll_later(ctx),
        });
    }

    fn poll_later(ctx: &mut Context<Self>) {
        ctx.delay(POLL_INTERVAL, Self::poll);
    }

    fn apply(&mut self, update: TableUpdate, ctx: &mut Context<Self>) {
        let before = self.replica.revision();
        let changed = self.replica.apply(update);
        if self.replica.revision() == before {
            return Self::poll_later(ctx);
        }
        self.names.refresh(self.replica.table(), &changed);
        self.server.set_replica(self.names.clone());
        let Some(file) = self.file.clone() else { return Self::poll_later(ctx) };
        let replica = std::mem::take(&mut self.replica);
        let saved = ctx.try_blocking(move || {
            replica.save(&file);
            replica
        });
        ctx.then(saved, |this, replica, ctx| {
            this.replica = replica.unwrap_or_default();
            Self::poll_later(ctx);
        });
    }
}

impl Process for NameReplica {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::leader_is);
        ctx.send(Upid::new(CONTENDER, ctx.address()), WatchLeader {});
        self.poll(ctx);
    }
}
