//! Finds other actors by name, from an actor of a run or of a team.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Address, Context, Future, Message, Process, Promise, Upid};
use mesos_api::actors::address_entry;
use mesos_api::store::{Store, StoreError};

use crate::entries::read_entry;
use crate::error::FindError;
use crate::follower::Follower;

/// How long a lookup waits for a leading master.
const MASTER_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Returns the PID of another actor, for an actor that a program has placed or deployed.
///
/// `name` is an actor of the same run or stack, which need not have started yet. A deployed actor can also name one of another stack
/// of its team, as `STACK/ACTOR`. That PID works only on this node, so pass names to other actors.
///
/// # Errors
///
/// Fails if there is no such actor, or if this node belongs neither to a run nor to a team.
pub async fn find<P: Process>(ctx: &mut Context<P>, name: &str) -> Result<Upid, FindError> {
    let found = ctx.ask(ctx.upid().sibling(Finder::ID), Find(name.to_owned()), 2 * MASTER_TIMEOUT);
    found.await.unwrap_or_else(|error| Err(FindError::NoFinder(error)))
}

#[derive(Message)]
#[message(local, reply = Result<Upid, FindError>)]
struct Find(String);

/// One on each node. For a team, it is the parent of a [`Follower`] for each actor that was asked for.
pub(crate) enum Finder {
    /// The actors have their stable names on the program's node.
    Run(Address),
    Team(TeamActors),
}

pub(crate) struct TeamActors {
    pub(crate) store: Arc<dyn Store>,
    /// The name of this stack without its team, and the names of its actors. The actors exist even before their first start.
    pub(crate) stack: Option<(String, BTreeSet<String>)>,
}

impl Process for Finder {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_ask(|finder, Find(name), ctx| finder.find(name, ctx));
    }
}

impl Finder {
    pub(crate) const ID: &str = "actor-finder";

    pub(crate) fn of_run(program: Address) -> Finder {
        Finder::Run(program)
    }

    pub(crate) fn find(&mut self, name: String, ctx: &mut Context<Self>) -> Future<Result<Upid, FindError>> {
        let team = match self {
            Finder::Run(_) if name.contains('/') => return Future::ready(Err(FindError::Unknown(name))),
            Finder::Run(program) => return Future::ready(Ok(Upid::new(name, *program))),
            Finder::Team(team) => team,
        };
        if let Some((stack, siblings)) = &team.stack
            && siblings.contains(&name)
        {
            return Future::ready(Follower::start(&format!("{stack}/{name}"), team.store.clone(), ctx));
        }
        let (promise, found) = Promise::new();
        let deadline = ctx.now() + MASTER_TIMEOUT;
        look_up(team.store.clone(), name, deadline, promise, ctx);
        found
    }
}

/// Starts a follower if the actor `path` has ever run. Other lookups go on meanwhile.
fn look_up(
    store: Arc<dyn Store>,
    path: String,
    deadline: libprocess::Time,
    found: Promise<Result<Upid, FindError>>,
    ctx: &mut Context<Finder>,
) {
    ctx.then(read_entry(&*store, address_entry(&path)), move |_, entry, ctx| {
        match entry.unwrap_or_else(|error| Err(StoreError::Unavailable(error.to_string()))) {
            Ok(Some(_)) => found.set(Follower::start(&path, store, ctx)),
            Ok(None) => found.set(Err(FindError::Unknown(path))),
            Err(StoreError::Unavailable(_)) if ctx.now() < deadline => {
                ctx.delay(RETRY_DELAY, move |_, ctx| look_up(store, path, deadline, found, ctx));
            }
            Err(error) => found.set(Err(FindError::Masters(error.to_string()))),
        }
    });
}
