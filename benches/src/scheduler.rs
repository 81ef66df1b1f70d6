//! A minimal scheduler over the v1 HTTP API in JSON, with one connection for events and one for calls.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;

use api::recordio::Decoder;
use api::v1::TaskStatus;
use api::v1::framework_info::{Capability, capability};
use api::v1::scheduler::event::Type;
use api::v1::scheduler::{Call, Event, call};
use api::v1::{FrameworkId, FrameworkInfo, TaskState};

use crate::http::Connection;

const PATH: &str = "/api/v1/scheduler";
const MEDIA: &str = "application/json";
/// The answers to so many calls fit into the buffer of a socket.
const UNANSWERED_MAX: usize = 64;
/// Larger than any event of a bench.
const RECORD_BYTES_MAX: usize = 64 << 20;

/// A subscribed scheduler.
pub struct Scheduler {
    events: Connection,
    calls: Connection,
    /// Calls whose answer is not read yet.
    n_unanswered: usize,
    decoder: Decoder,
    /// Offers that came while something else was awaited. The master does not repeat them.
    offers: VecDeque<Event>,
    stream_id: String,
    /// The id that the master gave it.
    pub framework_id: FrameworkId,
}

fn broken(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

impl Scheduler {
    /// Subscribes as a new framework.
    pub fn subscribe(to: SocketAddr) -> io::Result<Scheduler> {
        Scheduler::subscribe_with(to, &[])
    }

    /// The same with these capabilities.
    pub fn subscribe_with(to: SocketAddr, capabilities: &[capability::Type]) -> io::Result<Scheduler> {
        let capabilities = capabilities.iter().map(|it| Capability { r#type: Some((*it).into()) }).collect();
        let mut events = Connection::open(to)?;
        // Its tasks outlive their agent.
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
        let body = api::json::to_vec(&subscribe);
        events.post(PATH, &[("Content-Type", MEDIA), ("Accept", MEDIA)], &body)?;
        let head = events.read_head()?;
        let stream_id = head.header("Mesos-Stream-Id").map(str::to_owned);
        let mut scheduler = Scheduler {
            events,
            calls: Connection::open(to)?,
            n_unanswered: 0,
            decoder: Decoder::new(RECORD_BYTES_MAX),
            offers: VecDeque::new(),
            stream_id: stream_id.ok_or_else(|| broken(format!("SUBSCRIBE is answered with {head:?}")))?,
            framework_id: FrameworkId::default(),
        };
        let subscribed = scheduler.wait(Type::Subscribed)?.subscribed;
        scheduler.framework_id =
            subscribed.ok_or_else(|| broken("the event SUBSCRIBED has no framework id".into()))?.framework_id;
        Ok(scheduler)
    }

    /// The next event. Offers that came while another event was awaited are first.
    pub fn next_event(&mut self) -> io::Result<Event> {
        self.offers.pop_front().map_or_else(|| self.read_event(), Ok)
    }

    fn read_event(&mut self) -> io::Result<Event> {
        loop {
            let record = self.decoder.next_record().map_err(|error| broken(error.to_string()))?;
            if let Some(record) = record {
                return api::json::from_slice(&record).map_err(|error| broken(error.to_string()));
            }
            let chunk = self.events.read_chunk()?;
            self.decoder.feed(&chunk.ok_or_else(|| broken("the master ended the stream".into()))?);
        }
    }

    /// The next event of this type. Drops the others, except offers.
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
                return Err(broken(format!("the master refuses the framework: {}", error.message)));
            }
        }
    }

    /// Waits for a task's next status and acknowledges it.
    pub fn next_status(&mut self) -> io::Result<TaskStatus> {
        let event = self.wait(Type::Update)?;
        self.acknowledge(event)
    }

    /// Acknowledges the status in an event UPDATE, and returns it.
    pub fn acknowledge(&mut self, event: Event) -> io::Result<TaskStatus> {
        let status = event.update.map(|update| update.status);
        let status = status.ok_or_else(|| broken("the event UPDATE has no status".into()))?;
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
                return Err(broken(format!("a task should reach {state:?}, but its status is {status:?}")));
            }
        }
    }

    /// Sends a call. [`Scheduler::settle`] reads the answer.
    pub fn call(&mut self, call: Call) -> io::Result<()> {
        if self.n_unanswered >= UNANSWERED_MAX {
            self.settle()?;
        }
        let call = Call { framework_id: Some(self.framework_id.clone()), ..call };
        let headers = [("Content-Type", MEDIA), ("Mesos-Stream-Id", self.stream_id.as_str())];
        self.calls.post(PATH, &headers, &api::json::to_vec(&call))?;
        self.n_unanswered += 1;
        Ok(())
    }

    /// Checks that the master accepted all calls.
    pub fn settle(&mut self) -> io::Result<()> {
        let mut body = Vec::new();
        while self.n_unanswered > 0 {
            let head = self.calls.read_response(&mut body)?;
            self.n_unanswered -= 1;
            if head.status != 202 {
                let why = String::from_utf8_lossy(&body).into_owned();
                return Err(broken(format!("a call is answered with status {}: {why}", head.status)));
            }
        }
        Ok(())
    }
}

/// A call of this type without content.
pub fn of(kind: call::Type) -> Call {
    Call { r#type: Some(kind.into()), ..Call::default() }
}
