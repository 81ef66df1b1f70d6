//! Reads the cluster, and checks requests, for processes that run beside a master and are no part of it.

use std::sync::Arc;

use api::store::Store;
use api::v1::{AgentInfo, FrameworkInfo, Task};
use auth::Rights;
use libprocess::http::{Answer, Request, Response};
use libprocess::{Future, Pid, Promise};
use serde_json::Value;

use super::redirect::no_leader;
use super::store::OwnStore;
use super::views::Snapshot;
use crate::leadership::Contender;

/// Reads the cluster for a process beside the master.
#[derive(Clone)]
pub struct Reader(Pid<Contender>);

/// The agents, frameworks and tasks that a client may see, at one moment.
pub struct View<'a>(&'a Snapshot);

impl Reader {
    /// Reads the cluster of the master that this process belongs to.
    pub fn new(contender: Pid<Contender>) -> Reader {
        Reader(contender)
    }

    /// Answers a request with the JSON document that `document` makes of what the client may see. It runs on another thread, so it
    /// does not delay the master. If another master leads, the client is redirected there.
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

    /// The entries that the masters keep for `owner`: a process beside the master, or an account.
    pub fn store(&self, owner: impl Into<String>) -> Arc<dyn Store> {
        Arc::new(OwnStore { contender: self.0.clone(), owner: owner.into() })
    }

    /// Returns a request to a process beside the master together with the client's permissions.
    ///
    /// # Errors
    /// A redirect to the leader, or a 503, if this master does not lead.
    pub fn admit(&self, request: Request) -> Future<Result<(Request, Rights), Response>> {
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

    /// The tasks that have not ended, with their frameworks. Without those on unreachable agents.
    pub fn tasks(&self) -> impl Iterator<Item = (&FrameworkInfo, Task)> {
        self.0.frameworks.values().flat_map(|framework| {
            let live = framework.tasks.values().filter(|task| !task.state().is_terminal());
            live.map(move |task| (&*framework.info, task.to_task()))
        })
    }
}
