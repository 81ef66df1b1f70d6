//! `ActorTypes`: how an executor turns a type's name and its encoded state back into an actor.

use std::any::{TypeId, type_name};
use std::collections::{BTreeMap, BTreeSet};

use libprocess::{Context, Future, Process, STUCK_AFTER, Upid, codec};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::SpawnError;
use crate::host::{Host, Start};
use crate::spec::ActorOptions;

const MAX_STATE_BYTES: usize = 32 << 20;
/// Bounds the threads and file descriptors when all actors run in one process.
const MAX_THREADS: usize = 64;

type Constructor = fn(&Start, &mut Context<Host>) -> Result<Instance, ConstructError>;

/// A running actor of any type.
pub(crate) struct Instance {
    pub(crate) upid: Upid,
    /// Returns a future that resolves when the actor has handled what is in its mailbox now.
    pub(crate) barrier: Box<dyn Fn() -> Future<()> + Send>,
}

impl Instance {
    /// Spawns `actor` as a child, on a thread of its own.
    pub(crate) fn spawn<P: Process>(
        name: &str,
        actor: P,
        ctx: &mut Context<impl Process>,
    ) -> Result<Instance, libprocess::SpawnError> {
        let thread = ThreadLease::least_used();
        let actor = ctx.spawn_dedicated_child(&format!("actor-{}", thread.0), name, actor)?;
        actor.exited().on_complete(|_| drop(thread));
        Ok(Instance { upid: actor.upid().clone(), barrier: Box::new(move || actor.dispatch(|_, _| ())) })
    }
}

/// Says on which message a local process is stuck, if it is.
pub(crate) fn symptom(actor: &Upid) -> Option<String> {
    let busy = actor.busy_with().filter(|busy| busy.elapsed >= STUCK_AFTER)?;
    Some(format!("it has been handling `{}` for more than {STUCK_AFTER:?}", busy.handler))
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConstructError {
    #[error("`{0}` is not registered in the executor; register all types before `run_if_executor`")]
    UnknownType(String),
    #[error(transparent)]
    Decode(#[from] libprocess::DecodeError),
    #[error(transparent)]
    Spawn(#[from] libprocess::SpawnError),
}

/// The types of actors that a program runs on the cluster.
#[derive(Clone, Debug, Default)]
pub struct ActorTypes(BTreeMap<&'static str, (TypeId, Constructor)>);

impl ActorTypes {
    /// Creates an empty set.
    pub fn new() -> ActorTypes {
        ActorTypes::default()
    }

    /// Adds a type. An actor's initial state travels to its agent in the form of [`libprocess::codec`]. Mark fields that
    /// cannot travel with `#[serde(skip)]`, and set them in [`Process::initialize`].
    #[must_use]
    pub fn register<P: Process + Serialize + DeserializeOwned>(mut self) -> ActorTypes {
        let construct: Constructor = |start, ctx| {
            let actor: P = codec::decode(&start.type_name, &start.state)?;
            Ok(Instance::spawn(&start.name, actor, ctx)?)
        };
        self.0.insert(type_name::<P>(), (TypeId::of::<P>(), construct));
        self
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.0.keys().map(|&name| name.to_owned()).collect()
    }

    pub(crate) fn encode<P: Process + Serialize>(
        &self,
        name: &str,
        actor: &P,
        options: &ActorOptions,
    ) -> Result<Start, SpawnError> {
        // Type names are not guaranteed to be unique.
        if self.0.get(type_name::<P>()).is_none_or(|(id, _)| *id != TypeId::of::<P>()) {
            return Err(SpawnError::UnknownType(type_name::<P>()));
        }
        let mut state = Vec::new();
        codec::encode(actor, &mut state)?;
        if state.len() > MAX_STATE_BYTES {
            return Err(SpawnError::StateTooLarge(state.len()));
        }
        Ok(Start {
            name: name.to_owned(),
            type_name: type_name::<P>().to_owned(),
            state,
            stuck_after: options.restart.stuck_after,
        })
    }

    /// Spawns the actor as a child of the host.
    pub(crate) fn construct(
        &self,
        start: &Start,
        ctx: &mut Context<Host>,
    ) -> Result<Instance, ConstructError> {
        let unknown = || ConstructError::UnknownType(start.type_name.clone());
        let (_, construct) = self.0.get(start.type_name.as_str()).ok_or_else(unknown)?;
        construct(start, ctx)
    }
}

/// The number of instances on each dedicated thread of this program.
static THREAD_LOADS: Mutex<[usize; MAX_THREADS]> = Mutex::new([0; MAX_THREADS]);

/// The index of an instance's thread, where its long handlers delay neither connections nor other actors. A simulation ignores it.
struct ThreadLease(usize);

impl ThreadLease {
    fn least_used() -> ThreadLease {
        let mut loads = THREAD_LOADS.lock();
        let index = (0..MAX_THREADS).min_by_key(|&index| loads[index]).unwrap_or_default();
        loads[index] += 1;
        ThreadLease(index)
    }
}

impl Drop for ThreadLease {
    fn drop(&mut self) {
        THREAD_LOADS.lock()[self.0] -= 1;
    }
}
