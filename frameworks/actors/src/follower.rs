//! The follower: a process on a client's node that stands for one deployed actor, and forwards messages to its current instance.
//!
//! It finds the instance in the masters' store, and then talks to it directly. So a client needs no master while the instance
//! lives, and an actor needs no client.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use libprocess::daemon::{ASK_CANCELLED, DaemonContext};
use libprocess::{Backoff, Context, ExitReason, Future, Process, SpawnError, Undeliverable, Upid};
use mesos_api::actors::address_entry;
use mesos_api::store::Store;

use crate::entries::read_entry;
use crate::error::FindError;

const SEARCH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// What fits into the send queue of a link at once.
const MAX_WAITING_BYTES: usize = 32 << 20;
/// The memory of a message, apart from its name and body.
const MESSAGE_OVERHEAD: usize = 128;

/// Follower to resident: which process is the actor? The name is fixed, because programs of different releases exchange it.
#[derive(serde::Serialize, serde::Deserialize, libprocess::Message)]
#[message(name = "mesos.actors.Hello", reply = Upid)]
pub(crate) struct Hello;

struct Waiting {
    from: Upid,
    name: String,
    body: Bytes,
}

impl Waiting {
    fn size(&self) -> usize {
        MESSAGE_OVERHEAD + self.name.len() + self.body.len()
    }
}

/// An instance that has answered.
struct Instance {
    /// Its ID is unique to the instance.
    resident: Upid,
    actor: Upid,
}

pub(crate) struct Follower {
    /// `STACK/ACTOR`
    path: String,
    store: Arc<dyn Store>,
    instance: Option<Instance>,
    /// Set while a search is under way. That is without an instance, and while the instance is silent.
    search: Option<Backoff>,
    /// The messages for the next instance.
    waiting: VecDeque<Waiting>,
    n_waiting_bytes: usize,
}

impl Process for Follower {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_fallback(Self::forward);
        self.begin_search(ctx);
    }

    fn exited(&mut self, actor: &Upid, ctx: &mut Context<Self>) {
        if self.instance.take_if(|instance| instance.actor == *actor).is_some() {
            let reason = ctx.exit_reason().cloned().unwrap_or(ExitReason::Unknown);
            ctx.report_exit(&reason);
            self.begin_search(ctx);
        }
    }

    fn unresponsive(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        ctx.report_responsive(false);
        self.begin_search(ctx);
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        for Waiting { from, name, .. } in self.waiting.drain(..) {
            ctx.report_undeliverable(&from, &name, Undeliverable::NoProcess);
        }
    }
}

impl Follower {
    /// Returns the follower of the actor `path` on this node, and spawns it if necessary.
    pub(crate) fn start(
        path: &str,
        store: Arc<dyn Store>,
        ctx: &mut Context<impl Process>,
    ) -> Result<Upid, FindError> {
        // The ID of a service has no `:`.
        let id = path.replace('/', ":");
        let follower = Follower {
            path: path.to_owned(),
            store,
            instance: None,
            search: None,
            waiting: VecDeque::new(),
            n_waiting_bytes: 0,
        };
        match ctx.spawn_child(id.as_str(), follower) {
            Ok(_) | Err(SpawnError::IdInUse(_)) => Ok(ctx.upid().sibling(&id)),
            Err(error) => Err(error.into()),
        }
    }

    fn forward(&mut self, from: &Upid, name: &str, body: Bytes, ctx: &mut Context<Self>) {
        if !from.is_on_same_node(ctx.upid()) && !from.is_anonymous() {
            return ctx.report_undeliverable(from, name, Undeliverable::SenderRefused);
        }
        if let Some(instance) = &self.instance {
            return ctx.send_raw_as(from, &instance.actor, name, body);
        }
        if name == ASK_CANCELLED {
            let index = self.waiting.iter().position(|message| message.from == *from);
            let cancelled = index.and_then(|index| self.waiting.remove(index));
            self.n_waiting_bytes -= cancelled.as_ref().map_or(0, Waiting::size);
            return;
        }
        let message = Waiting { from: from.clone(), name: name.to_owned(), body };
        if self.n_waiting_bytes + message.size() > MAX_WAITING_BYTES {
            return ctx.report_undeliverable(from, name, Undeliverable::MailboxFull);
        }
        self.n_waiting_bytes += message.size();
        self.waiting.push_back(message);
    }

    fn begin_search(&mut self, ctx: &mut Context<Self>) {
        if self.search.is_none() {
            self.search = Some(SEARCH_BACKOFF);
            self.try_search(ctx);
        }
    }

    /// The stored address may be that of an instance that is gone, so only an answer from it counts.
    fn try_search(&mut self, ctx: &mut Context<Self>) {
        let node = ctx.node_ref();
        let greet = move |resident: Upid| {
            node.ask(&resident, Hello, HELLO_TIMEOUT).map(|actor| Some(Instance { resident, actor }))
        };
        // The instance that was silent is asked even while no master answers.
        let known = self.instance.as_ref().map(|instance| instance.resident.clone());
        let found = read_entry(&*self.store, address_entry(&self.path)).map(|entry| {
            let stored = entry.ok().flatten().and_then(|entry| Upid::parse_ip(&entry.value));
            stored.or(known).map_or(Future::ready(None), greet)
        });
        // A continuation would make a stop wait for the search.
        let searched = ctx.defer(Self::searched);
        found.flatten().on_complete(move |found| _ = searched.call(found.ok().flatten()));
    }

    fn searched(&mut self, found: Option<Instance>, ctx: &mut Context<Self>) {
        let Some(found) = found else {
            if let Some(backoff) = &mut self.search {
                ctx.delay(backoff.next_delay(), Self::try_search);
            }
            return;
        };
        self.search = None;
        match self.instance.take() {
            Some(silent) if silent.resident == found.resident => ctx.report_responsive(true),
            Some(replaced) => {
                ctx.unlink(&replaced.actor);
                ctx.report_exit(&ExitReason::NodeDown);
            }
            None => {}
        }
        ctx.link(&found.actor);
        for Waiting { from, name, body } in self.waiting.drain(..) {
            ctx.send_raw_as(&from, &found.actor, &name, body);
        }
        self.n_waiting_bytes = 0;
        self.instance = Some(found);
    }
}
