//! A minimal scheduler over the v1 HTTP API in JSON, with one connection for events and one for calls.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;

use mesos_api::recordio::Decoder;
use mesos_api::v1::framework_info::{Capability, capability};
use mesos_api::v1::scheduler::event::Type;
use mesos_api::v1::scheduler::{Call, Event, call};
use mesos_api::v1::{FrameworkId, FrameworkInfo, TaskState, TaskStatus};

use crate::pipeline::Pipeline;

const PATH: &str = "/api/v1/scheduler";
const MEDIA: &str = "application/json";
/// The responses to this many pipelined calls fit in a socket buffer.
const UNANSWERED_MAX: usize = 64;
/// Larger than any event in a benchmark.
const RECORD_BYTES_MAX: usize = 64 << 20;

/// A subscribed scheduler.
pub struct Scheduler {
    events: Pipeline,
    calls: Pipeline,
    /// The number of calls whose responses have not been read.
    n_unanswered: usize,
    decoder: Decoder,
    /// Offers received while waiting for another event. The master does not resend them.
    offers: VecDeque<Event>,
    stream_id: String,
    /// The framework ID assigned by the master.
    pub framework_id: FrameworkId,
}

fn protocol_error(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

impl Scheduler {
    /// Subscribes as a new framework.
    pub fn subscribe(to: SocketAddr) -> io::Result<Scheduler> {
        Scheduler::subscribe_with(to, &[])
    }

    /// Subscribes as a new framework with `capabilities`.
    pub fn subscribe_with(to: SocketAddr, capabilities: &[capability::Type]) -> io::Result<Scheduler> {
        let capabilities = capabilities.iter().map(|it| Capability { r#type: Some((*it).into()) }).collect();
        let mut events = Pipeline::open(to)?;
        // Checkpointing lets tasks survive an agent restart.
        let checkpoint = Some(true);
        let framework_info = FrameworkInfo {
            user: "root".into(),
            name: "bench".into(),
            checkpoint,
            capabilities,
            ..FrameworkInfo::default()
        };
        let subscribe = Call {
            subscribe: Some(call::Subscribe { framework_info, ..Default::default() }),
            ..of(call::Type::Subscribe)
        };
        let body = mesos_api::json::to_vec(&subscribe);
        events.post(PATH, &[("Content-Type", MEDIA), ("Accept", MEDIA)], &body)?;
        let head = events.read_head()?;
        let stream_id = head.header("Mesos-Stream-Id").map(str::to_owned);
        let mut scheduler = Scheduler {
            events,
            calls: Pipeline::open(to)?,
            n_unanswered: 0,
            decoder: Decoder::new(RECORD_BYTES_MAX),
            offers: VecDeque::new(),
            stream_id: stream_id
                .ok_or_else(|| protocol_error(format!("unexpected response to SUBSCRIBE: {head:?}")))?,
            framework_id: FrameworkId::default(),
        };
        let subscribed = scheduler.wait(Type::Subscribed)?.subscribed;
        scheduler.framework_id = subscribed
            .ok_or_else(|| protocol_error("the event SUBSCRIBED has no framework id".into()))?
            .framework_id;
        Ok(scheduler)
    }

    fn read_event(&mut self) -> io::Result<Event> {
        loop {
            let record = self.decoder.next_record().map_err(|error| protocol_error(error.to_string()))?;
            if let Some(record) = record {
                return mesos_api::json::from_slice(&record)
                    .map_err(|error| protocol_error(error.to_string()));
            }
            let chunk = self.events.read_chunk()?;
            self.decoder.feed(&chunk.ok_or_else(|| protocol_error("the master closed the stream".into()))?);
        }
    }

    /// Waits for the next event of type `kind`. Buffers offers and drops all other events.
    pub fn wait(&mut self, kind: Type) -> io::Result<Event> {
        if kind == Type::Offers
            && let Some(earlier) = self.offers.pop_front()
        {
            return Ok(earlier);
        }
        loop {
            let event = self.read_event()?;
            if event.r#type() == kind {
                return Ok(event);
            }
            if event.r#type() == Type::Offers {
                self.offers.push_back(event);
                continue;
            }
            if let Some(rescinded) = &event.rescind {
                self.offers.retain(|earlier| {
                    let offers = earlier.offers.iter().flat_map(|it| &it.offers);
                    offers.into_iter().all(|offer| offer.id != rescinded.offer_id)
                });
            }
            if let Some(error) = event.error {
                return Err(protocol_error(format!("the master rejected the framework: {}", error.message)));
            }
        }
    }

    /// Waits for a task's next status and acknowledges it.
    pub fn next_status(&mut self) -> io::Result<TaskStatus> {
        let event = self.wait(Type::Update)?;
        self.acknowledge(event)
    }

    /// Acknowledges the status in an UPDATE event and returns it.
    pub fn acknowledge(&mut self, event: Event) -> io::Result<TaskStatus> {
        let status = event.update.map(|update| update.status);
        let status = status.ok_or_else(|| protocol_error("the event UPDATE has no status".into()))?;
        if let (Some(uuid), Some(agent_id)) = (status.uuid.clone(), status.agent_id.clone()) {
            let acknowledge = call::Acknowledge { agent_id, task_id: status.task_id.clone(), uuid };
            self.call(Call { acknowledge: Some(acknowledge), ..of(call::Type::Acknowledge) })?;
        }
        Ok(status)
    }

    /// Waits until a task is in `state`. Acknowledges all updates.
    pub fn wait_for(&mut self, state: TaskState) -> io::Result<()> {
        loop {
            let status = self.next_status()?;
            let reached = status.state();
            if reached == state {
                return Ok(());
            }
            if !matches!(reached, TaskState::TaskStarting | TaskState::TaskRunning) {
                return Err(protocol_error(format!(
                    "a task should reach {state:?}, but its status is {status:?}"
                )));
            }
        }
    }

    /// Sends a call without waiting for the response, which [`Scheduler::settle`] reads.
    pub fn call(&mut self, call: Call) -> io::Result<()> {
        if self.n_unanswered >= UNANSWERED_MAX {
            self.settle()?;
        }
        let call = Call { framework_id: Some(self.framework_id.clone()), ..call };
        let headers = [("Content-Type", MEDIA), ("Mesos-Stream-Id", self.stream_id.as_str())];
        self.calls.post(PATH, &headers, &mesos_api::json::to_vec(&call))?;
        self.n_unanswered += 1;
        Ok(())
    }

    /// Reads the responses to all pending calls.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error or any status other than 202.
    pub fn settle(&mut self) -> io::Result<()> {
        let mut body = Vec::new();
        while self.n_unanswered > 0 {
            let head = self.calls.read_response(&mut body)?;
            self.n_unanswered -= 1;
            if head.status != 202 {
                let why = String::from_utf8_lossy(&body).into_owned();
                return Err(protocol_error(format!("call failed with status {}: {why}", head.status)));
            }
        }
        Ok(())
    }
}

/// Returns a call of type `kind` with no other field set.
pub fn of(kind: call::Type) -> Call {
    Call { r#type: Some(kind.into()), ..Call::default() }
}
