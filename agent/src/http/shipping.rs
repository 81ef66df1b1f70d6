//! Serves a scheduler's program to this agent's fetchers, by reading it through the master. See [`mesos_api::shipping`].

use std::time::Duration;

use libprocess::http::{BodyWriter, Request, Response, StatusCode};
use libprocess::{Backoff, Context};
use mesos_api::internal::{ProgramChunkMessage, ReadProgramMessage};
use mesos_api::shipping::{CHUNK_MAX, READ_TIMEOUT};

use crate::actor::Agent;

const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));

/// `/shipped/CONTAINER/program/DIGEST`. The random container ID and the digest are the client's credentials.
pub(super) fn download(agent: &mut Agent, request: Request, ctx: &mut Context<Agent>) -> Response {
    let [container, _, digest] = &request.rest[..] else { return Response::new(StatusCode::NOT_FOUND) };
    let executor = agent.workload.executors().find(|(_, executor)| executor.container_id.value == *container);
    let (Some((_, executor)), Some(agent_id)) = (executor, agent.id().cloned()) else {
        return Response::new(StatusCode::NOT_FOUND);
    };
    let framework_id = executor.framework_id.clone();
    let executor_id = Some(executor.info.executor_id.clone());
    let read = ReadProgramMessage { agent_id, framework_id, executor_id, digest: digest.clone(), offset: 0 };
    let (response, body) = Response::stream("application/octet-stream");
    Download { read, body, backoff: RETRY }.read_chunk(agent, ctx);
    response
}

/// Continues through reconnects and failovers, until the fetcher gives up or the framework leaves the agent.
struct Download {
    read: ReadProgramMessage,
    body: BodyWriter,
    backoff: Backoff,
}

impl Download {
    fn read_chunk(mut self, agent: &Agent, ctx: &mut Context<Agent>) {
        if self.body.is_closed() || agent.workload.framework(&self.read.framework_id).is_none() {
            return self.body.abort();
        }
        let has_room = self.body.n_waiting() <= 4 * CHUNK_MAX;
        let Some(master) = agent.registration.registered_with().filter(|_| has_room) else {
            return self.retry(ctx);
        };
        let chunk = ctx.ask(master.with_id(mesos_api::shipping::RELAY_ID), self.read.clone(), READ_TIMEOUT);
        ctx.then(chunk, move |agent, chunk, ctx| match chunk.unwrap_or_default() {
            ProgramChunkMessage { not_found: Some(true), .. } => self.body.abort(),
            ProgramChunkMessage { data: None, .. } => self.retry(ctx),
            ProgramChunkMessage { data: Some(data), .. } if data.is_empty() => self.body.finish(),
            ProgramChunkMessage { data: Some(data), .. } => {
                self.read.offset += data.len() as u64;
                self.backoff.reset();
                if self.body.write(data).is_ok() {
                    self.read_chunk(agent, ctx);
                }
            }
        });
    }

    fn retry(mut self, ctx: &mut Context<Agent>) {
        let delay = self.backoff.next_equal_jitter(ctx.rng());
        ctx.delay(delay, move |agent, ctx| self.read_chunk(agent, ctx));
    }
}
