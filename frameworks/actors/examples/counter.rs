//! Named counters behind an HTTP API, spread over shards that keep them on disk. An increment that was acknowledged is never lost.
//!
//! ```text
//! $ cargo run --package mesos-actors --example counter -- 127.0.0.1:8000 &
//! $ curl -X POST 127.0.0.1:8000/counters/visits
//! 1
//! $ curl 127.0.0.1:8000/counters
//! visits 1
//! ```
//!
//! With `MESOS_MASTER`, each shard is a task on that cluster, until this program ends. `mesos deploy` makes the shards and the API
//! services of your team instead. `tests/actors/counter.rs` also runs this file in a simulation.

use std::collections::BTreeMap;
use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use libprocess::http::{Answer, Method, Request, Response, RouteOptions, StatusCode};
use libprocess::{Addr, Address, Context, Future, FutureError, HandlerResult, Message, Process};
use mesos_actors::{ActorRef, ActorTypes, Cluster, Deployment, ServiceOptions};
use serde::{Deserialize, Serialize};

/// Changing this would move names to other shards.
const N_SHARDS: usize = 3;
/// These two limits keep a shard's state below `libprocess::state::MAX_BYTES`.
const MAX_COUNTERS_PER_SHARD: usize = 5000;
const MAX_NAME_BYTES: usize = 100;
const RESOURCES: &str = "cpus:0.25;mem:64";
const PORT: u16 = 8000;
const TIMEOUT: Duration = Duration::from_secs(10);

type Counts = BTreeMap<String, u64>;

#[derive(Serialize, Deserialize, Message)]
#[message(reply = Result<u64, ShardFull>)]
struct Increment(String);

#[derive(Serialize, Deserialize)]
struct ShardFull;

#[derive(Serialize, Deserialize, Message)]
#[message(reply = Option<u64>)]
struct Get(String);

#[derive(Serialize, Deserialize, Message)]
#[message(reply = Vec<(String, u64)>)]
struct List;

/// Owns some of the counters.
#[derive(Default, Serialize, Deserialize)]
struct Shard {
    counts: Counts,
}

#[libprocess::handlers]
impl Process for Shard {
    async fn on_start(&mut self, ctx: &mut Context<Self>) -> HandlerResult {
        self.counts = ctx.saved_state().await?.unwrap_or_default();
        Ok(())
    }

    #[handler]
    fn get(&mut self, Get(name): Get) -> Option<u64> {
        self.counts.get(&name).copied()
    }

    #[handler]
    fn list(&mut self, List: List) -> Vec<(String, u64)> {
        Vec::from_iter(self.counts.clone())
    }

    /// Replies once the new count is durable. Other requests wait meanwhile, so none sees a count that a crash could undo.
    #[handler]
    async fn increment(
        &mut self,
        Increment(name): Increment,
        ctx: &mut Context<Self>,
    ) -> HandlerResult<Result<u64, ShardFull>> {
        if self.counts.len() >= MAX_COUNTERS_PER_SHARD && !self.counts.contains_key(&name) {
            return Ok(Err(ShardFull));
        }
        let count = *self.counts.entry(name).and_modify(|count| *count += 1).or_insert(1);
        ctx.metrics().counter("shard/increments").add(1);
        ctx.save_state(&self.counts).await?;
        Ok(Ok(count))
    }
}

/// Serves `/counters`. It has no state of its own. Its handlers return futures, so that one slow shard delays no other request.
#[derive(Default)]
struct Front {
    shards: Vec<Addr<Shard>>,
}

impl Process for Front {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let options =
            RouteOptions { catch_all: true, methods: vec![Method::GET, Method::POST], ..Default::default() };
        ctx.route_with("/", options, Self::serve);
    }

    async fn on_start(&mut self, ctx: &mut Context<Self>) -> HandlerResult {
        for name in shard_names() {
            self.shards.push(Addr::new(mesos_actors::find(ctx, &name).await?));
        }
        Ok(())
    }
}

impl Front {
    fn serve(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let response = match (request.method, &request.rest[..]) {
            (Method::GET, []) => self.list(ctx),
            (Method::GET, [name]) => self.get(name, ctx),
            (Method::POST, [name]) if name.len() <= MAX_NAME_BYTES => self.increment(name, ctx),
            _ => {
                let usage = format!("Use /counters/NAME, with a name of at most {MAX_NAME_BYTES} bytes.\n");
                return Response::text(StatusCode::BAD_REQUEST, usage).into();
            }
        };
        response.outcome().map(|response| response.unwrap_or_else(unavailable)).into()
    }

    fn list(&self, ctx: &mut Context<Self>) -> Future<Response> {
        Future::all(self.shards.iter().map(|shard| ctx.ask(shard, List, TIMEOUT))).map(|lists| {
            let counts = Counts::from_iter(lists.into_iter().flatten());
            let lines = counts.iter().map(|(name, count)| format!("{name} {count}\n"));
            Response::text(StatusCode::OK, String::from_iter(lines))
        })
    }

    fn get(&self, name: &str, ctx: &mut Context<Self>) -> Future<Response> {
        ctx.ask(self.shard_of(name), Get(name.to_owned()), TIMEOUT).map(|count| match count {
            Some(count) => Response::text(StatusCode::OK, format!("{count}\n")),
            None => Response::text(StatusCode::NOT_FOUND, "There is no such counter.\n"),
        })
    }

    fn increment(&self, name: &str, ctx: &mut Context<Self>) -> Future<Response> {
        ctx.ask(self.shard_of(name), Increment(name.to_owned()), TIMEOUT).map(|count| match count {
            Ok(count) => Response::text(StatusCode::OK, format!("{count}\n")),
            Err(ShardFull) => {
                Response::text(StatusCode::INSUFFICIENT_STORAGE, "There are too many counters.\n")
            }
        })
    }

    /// The hash must be the same in every run, which `std::hash` does not promise.
    fn shard_of(&self, name: &str) -> &Addr<Shard> {
        let hash = name.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        &self.shards[hash as usize % self.shards.len()]
    }
}

/// An increment may have happened even so.
fn unavailable(error: FutureError) -> Response {
    Response::text(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))
}

fn shard_names() -> impl Iterator<Item = String> {
    (0..N_SHARDS).map(|n| format!("shard-{n}"))
}

/// The actors as services, which `mesos deploy` asks for.
pub(crate) fn deployment() -> Deployment {
    let mut deployment = Deployment::new("counter");
    for name in shard_names() {
        deployment.add(&name, Shard::default(), RESOURCES);
    }
    deployment.add("counters", Front::default(), ServiceOptions { publish: Some(PORT), ..RESOURCES.into() });
    deployment
}

pub(crate) fn register(types: ActorTypes) -> ActorTypes {
    types.register::<Shard>()
}

/// Starts the actors for this run, and returns their address and the shards.
pub(crate) fn start(cluster: &Cluster, listen: &str) -> Result<(Address, Vec<ActorRef>), Box<dyn Error>> {
    let spawn = |name: String| cluster.spawn(&name, Shard::default(), RESOURCES);
    let shards = shard_names().map(spawn).collect::<Result<_, _>>()?;
    cluster.node().spawn("counters", Front::default())?;
    Ok((cluster.serve_http(listen)?, shards))
}

/// Serves until SIGINT or SIGTERM, or until a shard has failed for good.
fn run(types: ActorTypes) -> Result<(), Box<dyn Error>> {
    let listen = std::env::args().nth(1).unwrap_or_else(|| format!("127.0.0.1:{PORT}"));
    let cluster = Cluster::from_env(types)?;
    let (address, _) = start(&cluster, &listen)?;
    let ended = cluster.shutdown_on_signal();
    println!("http://{address}/counters");
    Ok(ended.wait(Duration::MAX)??)
}

fn main() -> ExitCode {
    // On an agent, one of these two runs an actor, and does not return.
    deployment().run_if_deployed();
    let types = register(ActorTypes::new()).run_if_executor();
    match run(types) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
