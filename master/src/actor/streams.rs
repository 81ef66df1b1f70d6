//! Event streams of HTTP schedulers, and the conversion to v1 events.

use std::collections::BTreeMap;
use std::net::IpAddr;

use libprocess::http::WriteError;
use mesos_api::v1::scheduler::{Event, event};
use mesos_http::EventStream;
use uuid::Uuid;

use crate::cluster::effect::FrameworkEvent;
use crate::cluster::records::task::complete_status;

/// The open streams, by stream ID.
#[derive(Default)]
pub(crate) struct EventStreams(BTreeMap<Uuid, (EventStream, Option<IpAddr>)>);

impl EventStreams {
    pub(crate) fn open(&mut self, id: Uuid, stream: EventStream, address: Option<IpAddr>) {
        self.0.insert(id, (stream, address));
    }

    /// The address of a stream's client.
    pub(crate) fn address(&self, id: &Uuid) -> Option<IpAddr> {
        self.0.get(id)?.1
    }

    /// Closes a stream. Events already written are still delivered.
    pub(crate) fn close(&mut self, id: &Uuid) {
        self.0.remove(id);
    }

    pub(crate) fn is_open(&self, id: &Uuid) -> bool {
        self.0.contains_key(id)
    }

    /// Writes one event. Fails and closes the stream if the client has disconnected or is too slow.
    pub(crate) fn write(&mut self, id: &Uuid, event: &Event) -> Result<(), WriteError> {
        let Some((stream, _)) = self.0.get(id) else { return Ok(()) };
        stream.write(event).inspect_err(|_| {
            self.0.remove(id);
        })
    }
}

pub(crate) fn heartbeat() -> Event {
    Event { r#type: Some(event::Type::Heartbeat.into()), ..Event::default() }
}

/// Turns the message that a driver would get into an event of the v1 API.
pub(crate) fn v1_event(event: FrameworkEvent, heartbeat_interval_secs: f64) -> Event {
    use event::Type;
    let of = |kind: Type| Event { r#type: Some(kind.into()), ..Event::default() };
    let subscribed = |framework_id, master_info| Event {
        subscribed: Some(event::Subscribed {
            framework_id,
            heartbeat_interval_seconds: Some(heartbeat_interval_secs),
            master_info: Some(master_info),
        }),
        ..of(Type::Subscribed)
    };
    match event {
        FrameworkEvent::Registered(m) => subscribed(m.framework_id, m.master_info),
        FrameworkEvent::Reregistered(m) => subscribed(m.framework_id, m.master_info),
        FrameworkEvent::Offers(m) => {
            Event { offers: Some(event::Offers { offers: m.offers }), ..of(Type::Offers) }
        }
        FrameworkEvent::Rescind(m) => {
            Event { rescind: Some(event::Rescind { offer_id: m.offer_id }), ..of(Type::Rescind) }
        }
        FrameworkEvent::InverseOffers(m) => Event {
            inverse_offers: Some(event::InverseOffers { inverse_offers: m.inverse_offers }),
            ..of(Type::InverseOffers)
        },
        FrameworkEvent::RescindInverse(m) => Event {
            rescind_inverse_offer: Some(event::RescindInverseOffer { inverse_offer_id: m.inverse_offer_id }),
            ..of(Type::RescindInverseOffer)
        },
        FrameworkEvent::Status(m) => {
            let status = complete_status(m.update);
            Event { update: Some(event::Update { status }), ..of(Type::Update) }
        }
        FrameworkEvent::LostAgent(m) => Event {
            failure: Some(event::Failure { agent_id: Some(m.slave_id), executor_id: None, status: None }),
            ..of(Type::Failure)
        },
        FrameworkEvent::ExitedExecutor(m) => Event {
            failure: Some(event::Failure {
                agent_id: Some(m.slave_id),
                executor_id: Some(m.executor_id),
                status: Some(m.status),
            }),
            ..of(Type::Failure)
        },
        FrameworkEvent::FromExecutor(m) => Event {
            message: Some(event::Message { agent_id: m.slave_id, executor_id: m.executor_id, data: m.data }),
            ..of(Type::Message)
        },
        FrameworkEvent::OperationStatus(m) => Event {
            update_operation_status: Some(event::UpdateOperationStatus { status: m.status }),
            ..of(Type::UpdateOperationStatus)
        },
        FrameworkEvent::Error(m) => {
            Event { error: Some(event::Error { message: m.message }), ..of(Type::Error) }
        }
    }
}
