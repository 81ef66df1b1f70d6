//! The identity actor: serves and changes the directory of a managed cluster, which has its accounts, teams, nodes and secrets.

mod accounts;
mod actors;
mod certificates;
mod directory;
mod login;
mod nodes;
mod passwords;
mod rotation;
mod secrets;
mod teams;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Future, Pid, Process, Time, Upid};
use mesos_api::expiry::{Clocks, Countdowns, Expiry};
use mesos_auth::AuthPolicy;
use mesos_auth::directory::Directory;
use mesos_auth::directory::accounts::TokenRecord;
use mesos_auth::keyring::Keyring;

use self::directory::Writer;
use self::passwords::PasswordQueue;
use crate::LocalMaster;
use crate::endpoints::{self, Serve};

/// The pause between two rounds of upkeep, and so between two batches of secrets during a rotation.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Identity {
    master: LocalMaster,
    security: AuthPolicy,
    /// `None` if the cluster is not managed.
    writer: Option<Pid<Writer>>,
    n_edits: usize,
    passwords: PasswordQueue,
    /// The nodes whose certificate requests are being processed.
    certificate_requests: BTreeSet<String>,
    /// By token ID.
    tokens: Countdowns<String>,
}

impl Process for Identity {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let master = &self.master;
        ctx.serve(endpoints::LOGIN, Self::login);
        ctx.serve(endpoints::ACCOUNTS, master.on_leader(Self::accounts));
        ctx.serve(endpoints::TOKENS, master.on_leader(Self::tokens));
        ctx.serve(endpoints::TEAMS, master.on_leader(Self::teams));
        ctx.serve(endpoints::DEFAULT_TEAM, master.on_leader(Self::default_team));
        ctx.serve(endpoints::SECRETS, master.on_leader(Self::secrets));
        ctx.serve(endpoints::ACTORS_KEY, master.on_leader(Self::actors_key));
        ctx.serve(endpoints::ADOPT_STATE, master.on_leader(Self::adopt_state));
        ctx.serve(endpoints::NODES, master.on_leader(Self::nodes));
        ctx.serve(endpoints::REMOVE_NODE, master.on_leader(Self::remove_node));
        ctx.serve(endpoints::LEAVE, master.on_leader(Self::leave));
        ctx.serve(endpoints::JOIN_TOKENS, master.on_leader(Self::join_tokens));
        ctx.serve(endpoints::REVOKE_JOIN_TOKEN, master.on_leader(Self::revoke_join_token));
        ctx.serve(endpoints::MERGE_COPY, master.on_leader(Self::merge_copy));
        ctx.serve(endpoints::ROTATION, master.on_leader(Self::rotation));
        ctx.serve(endpoints::CERTIFICATE, master.on_leader(Self::issue_certificate));
        ctx.serve(endpoints::AUTHORITY, Self::authority);
        ctx.serve(endpoints::KEYS, Self::send_keys);

        if let Some(managed) = &self.security.managed {
            let writer = Writer::new(master.clone(), managed.clone());
            self.writer = ctx.spawn_child("directory", writer).ok();
            self.keep_up(ctx);
        }
    }

    fn exited(&mut self, writer: &Upid, ctx: &mut Context<Self>) {
        ctx.fail(format!("{writer} has exited"));
    }
}

impl Identity {
    pub(crate) fn new(master: LocalMaster, security: AuthPolicy) -> Identity {
        let (passwords, certificate_requests) = (PasswordQueue::new(), BTreeSet::new());
        Identity {
            master,
            security,
            writer: None,
            n_edits: 0,
            passwords,
            certificate_requests,
            tokens: Countdowns::default(),
        }
    }

    /// Returns `None` if the cluster is not managed.
    fn keyring(&self) -> Option<Keyring> {
        self.security.managed.as_ref()?.keyring().cloned()
    }

    /// On the leader, makes the edits that nobody asks for. The next round repeats one that has failed.
    fn keep_up(&mut self, ctx: &mut Context<Self>) {
        ctx.then(self.master.snapshot(), |this, cluster, ctx| {
            let mut edits = Vec::new();
            if let (Ok(Ok(cluster)), Some(managed)) = (cluster, &this.security.managed) {
                let directory = managed.directory.get();
                let lacks_ids =
                    directory.allocated_ids_with(cluster.allocated_ids) != directory.allocated_ids();
                if lacks_ids || !Arc::ptr_eq(&directory, &managed.directory.committed()) {
                    // Every edit stores what a restore has lost.
                    edits.push(this.edit_directory(ctx, |_| Ok::<_, !>(())).map(drop));
                }
                edits.extend(this.delete_expired_tokens(&directory, ctx));
                edits.extend(this.list_unlisted_nodes(&cluster, &directory, ctx));
                edits.extend(this.reencrypt_secrets(&directory, ctx));
            }
            ctx.then(Future::all(edits), |_, _, ctx| drop(ctx.delay(UPKEEP_INTERVAL, Self::keep_up)));
        });
    }

    /// A token is refused from its date on, which ends if the clock was wrong. Its deletion does not.
    fn delete_expired_tokens(
        &mut self,
        directory: &Directory,
        ctx: &mut Context<Self>,
    ) -> Option<Future<()>> {
        let expiry = |token: &TokenRecord| Expiry {
            date: Time::EPOCH + Duration::from_secs(token.expires_at),
            lifetime: Duration::from_secs(token.expires_at.saturating_sub(token.created_at)),
        };
        let tokens = directory.tokens.iter().map(|(id, token)| (id.clone(), expiry(token)));
        let expired = self.tokens.expired(tokens, Clocks { monotonic: ctx.now(), wall: ctx.wall_time() });
        expired.first()?;
        let edited = self.edit_directory(ctx, move |directory| {
            expired.iter().for_each(|id| directory.revoke_token(id));
            Ok::<_, !>(())
        });
        Some(edited.map(drop))
    }
}
