//! Cluster reads and request admission for actors that run alongside the master.

use std::sync::Arc;

use libprocess::http::{Answer, Request, Response};
use libprocess::{Future, Pid, Promise};
use mesos_api::store::Store;
use mesos_api::v1::{AgentInfo, FrameworkInfo, Task};
use mesos_auth::Permissions;
use serde_json::Value;

use super::redirect::no_leader;
use super::store::LocalStore;
use super::views::Snapshot;
use crate::leadership::Contender;

/// A handle through which an actor alongside the master reads the cluster state.
#[derive(Clone)]
pub struct Reader(Pid<Contender>);

/// A snapshot of the agents, frameworks and tasks that a client is authorized to view.
pub struct View<'a>(&'a Snapshot);

impl Reader {
    /// Creates a reader for the master that `contender` manages.
    pub fn new(contender: Pid<Contender>) -> Reader {
        Reader(contender)
    }

    /// Responds with the JSON that `document` builds from the client's view. `document` runs on another
    /// thread, so it does not delay the master. Redirects the client if another master is the leader.
    pub fn answer(
        &self,
        request: Request,
        document: impl FnOnce(&View<'_>) -> Value + Send + 'static,
    ) -> Future<Response> {
        let (promise, response) = Promise::new();
        self.0.call(move |contender, _| {
            let Some(master) = contender.master() else { return promise.set(no_leader()) };
            master.call(move |master, ctx| {
                let render = move |snapshot: &Snapshot| document(&View(snapshot)).to_string().into_bytes();
                match master.render(request, ctx, render) {
                    Answer::Now(response) => promise.set(response),
                    Answer::Later(response) => promise.follow(response),
                }
            });
        });
        response
    }

    /// The replicated key-value store of `owner`, which is an actor alongside the master or a principal.
    pub fn store(&self, owner: impl Into<String>) -> Arc<dyn Store> {
        Arc::new(LocalStore { contender: self.0.clone(), owner: owner.into() })
    }

    /// Admits a request, and returns it together with the client's permissions.
    ///
    /// # Errors
    ///
    /// Resolves to a redirect to the leader, or to a 503, if this master is not the leader.
    pub fn admit(&self, request: Request) -> Future<Result<(Request, Permissions), Response>> {
        let (promise, admitted) = Promise::new();
        self.0.call(move |contender, _| match contender.master() {
            Some(master) => master.call(move |master, ctx| promise.set(master.admit_request(request, ctx))),
            None => promise.set(Err(no_leader())),
        });
        admitted
    }
}

impl View<'_> {
    /// The registered agents.
    pub fn agents(&self) -> impl Iterator<Item = &AgentInfo> {
        self.0.agents.values().map(|agent| &*agent.info)
    }

    /// The registered frameworks.
    pub fn frameworks(&self) -> impl Iterator<Item = &FrameworkInfo> {
        self.0.frameworks.values().map(|framework| &*framework.info)
    }

    /// The non-terminal tasks with their frameworks, excluding tasks on unreachable agents.
    pub fn tasks(&self) -> impl Iterator<Item = (&FrameworkInfo, Task)> {
        self.0.frameworks.values().flat_map(|framework| {
            let live = framework.tasks.values().filter(|task| !task.state().is_terminal());
            live.map(move |task| (&*framework.info, task.to_task()))
        })
    }
}
