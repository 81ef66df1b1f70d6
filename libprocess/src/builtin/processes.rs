//! `/__processes__`: the processes of this node, their queues, and what they handle.
//!
//! Both routes run on the connection's thread, so that they respond while a worker is blocked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::read_only;
use crate::actor::context::Context;
use crate::actor::event::{QueueContents, QueuedEvent};
use crate::actor::node::NodeInner;
use crate::actor::process::Process;
use crate::actor::stuck::Busy;
use crate::actor::upid::Upid;
use crate::base::quoted::quoted;
use crate::daemon::DaemonContext;
use crate::future::Future;
use crate::http::{Answer, Request, Response, RouteOptions, StatusCode};
use crate::inspect::{Activity, FlowActivity, ProcessActivity, SentActivity};

/// The most events that are listed for one process.
const MAX_LISTED: usize = 100;
/// How long to wait for a worker to report its queues.
const WORKER_TIMEOUT: Duration = Duration::from_secs(1);
const DEFAULT_RECORDING: Duration = Duration::from_secs(1);
const MAX_RECORDING: Duration = Duration::from_secs(60);

pub(super) struct Processes;

impl Process for Processes {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let mut route = |path, options: RouteOptions, answer: fn(Arc<NodeInner>, Request) -> Answer| {
            let node = ctx.node().weak();
            ctx.route_shared(path, options, move |request| match node.upgrade() {
                Some(node) => answer(node, request),
                None => Response::new(StatusCode::SERVICE_UNAVAILABLE).into(),
            });
        };
        route("/", read_only("The processes of this node and the oldest events in their queues."), list);
        let options = read_only("Records for `?duration=1secs` which messages each process handles.");
        route("/activity", options.realm(crate::http::Realm::ReadOnly), activity);
    }
}

/// The queue of each process, or `None` if its worker has not reported it.
type Queues = BTreeMap<Upid, Option<QueueContents>>;

fn queues(node: &NodeInner, n_listed: usize) -> Future<Queues> {
    let processes = node.processes().into_iter().filter(|upid| upid.id() != "__processes__");
    let queues: Queues = processes.map(|upid| (upid, None)).collect();
    let processes: Vec<Upid> = queues.keys().cloned().collect();
    let queues = Arc::new(Mutex::new(queues));
    let reports = processes.into_iter().map(|upid| {
        let queues = queues.clone();
        upid.queue_contents(n_listed)
            .map(move |contents| _ = queues.lock().insert(upid, Some(contents)))
            .outcome()
    });
    let all = Future::all(reports).map(drop);
    Future::select([all, node.sleep(WORKER_TIMEOUT)]).map(move |_| std::mem::take(&mut *queues.lock()))
}

fn list(node: Arc<NodeInner>, request: Request) -> Answer {
    let describe = |(upid, queue): (Upid, Option<QueueContents>)| {
        let event = |event: &QueuedEvent| match &event.message {
            Some((from, name)) => {
                let (name, from) = (quoted(name).to_string(), quoted(from).to_string());
                json!({ "type": event.kind, "name": name, "from": from, "to": upid })
            }
            None => json!({ "type": event.kind }),
        };
        let events: Vec<Value> = queue.iter().flat_map(|queue| &queue.oldest).map(event).collect();
        let mut process =
            json!({ "id": upid.id(), "events": events, "queued": queue.map(|queue| queue.total()) });
        if let Some(Busy { handler, elapsed }) = blocking_handler(&upid) {
            process["blocked"] = json!({ "handler": handler, "seconds": elapsed.as_secs_f64() });
        }
        process
    };
    let respond =
        move |queues: Queues| request.json(Value::from_iter(queues.into_iter().map(describe)).to_string());
    queues(&node, MAX_LISTED).map(respond).into()
}

fn blocking_handler(upid: &Upid) -> Option<Busy> {
    upid.busy_with().filter(|busy| busy.elapsed >= WORKER_TIMEOUT)
}

fn activity(node: Arc<NodeInner>, request: Request) -> Answer {
    let duration = request.query.get("duration").map_or(Some(DEFAULT_RECORDING), |text| {
        crate::base::duration::parse(text)
            .ok()
            .filter(|duration| !duration.is_zero() && *duration <= MAX_RECORDING)
    });
    let Some(duration) = duration else {
        let why = "`duration` must be more than zero and at most a minute, for example `500ms` or `5secs`.";
        return Response::text(StatusCode::BAD_REQUEST, why).into();
    };
    let Some(key) = node.recorder.start() else {
        return Response::text(
            StatusCode::TOO_MANY_REQUESTS,
            "Too many recordings are running on this node.",
        )
        .into();
    };
    let started = node.environment().now();
    let recorded = node.sleep(duration).map(move |()| {
        let (recording, seconds) =
            (node.recorder.finish(key), (node.environment().now() - started).as_secs_f64());
        let address = node.address();
        queues(&node, 0).map(move |queues| {
            let process = |(upid, queue): (Upid, Option<QueueContents>)| ProcessActivity {
                id: upid.id().to_owned(),
                queued: queue.map(|queue| queue.total()),
                dropped: upid.n_drops(),
                blocked_in: blocking_handler(&upid).map(|busy| busy.handler.to_owned()),
            };
            let flows = recording.flows.into_iter().map(|(flow, totals)| FlowActivity {
                from: flow.from.map(|from| quoted(&from).to_string()),
                to: flow.to.id().to_owned(),
                name: flow.name,
                count: totals.n_events,
                handler_seconds: totals.handler_time.as_secs_f64(),
            });
            let sent = recording.sent.into_iter().map(|(flow, count)| SentActivity {
                from: flow.from.map(|from| from.id().to_owned()).unwrap_or_default(),
                to: quoted(&flow.to).to_string(),
                name: flow.name,
                count,
            });
            let (processes, flows) = (queues.into_iter().map(process).collect(), flows.collect());
            let activity = Activity {
                address,
                seconds,
                processes,
                flows,
                sent: sent.collect(),
                omitted: recording.n_omitted,
            };
            request.json(json!(activity).to_string())
        })
    });
    recorded.flatten().into()
}
