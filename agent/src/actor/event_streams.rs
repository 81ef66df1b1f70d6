//! The event streams of executors that use the HTTP API.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use libprocess::Future;
use mesos_api::v1::ContainerId;
use mesos_api::v1::executor::Event;
use mesos_http::EventStream;

use crate::peer::PeerSocket;

/// An executor's open stream.
struct Stream {
    events: EventStream,
    /// Distinguishes this stream from earlier ones of the same container.
    number: u64,
}

/// The streams of all executors, by container.
#[derive(Default)]
pub(crate) struct EventStreams {
    open: BTreeMap<ContainerId, Stream>,
    opened: u64,
    /// For each container, the peer address of its last call and the file descriptor that owns the peer
    /// socket.
    pub(crate) callers: BTreeMap<ContainerId, (SocketAddr, PeerSocket)>,
}

impl EventStreams {
    /// Replaces a container's stream. Dropping the old stream closes it.
    pub(crate) fn open(&mut self, container_id: &ContainerId, events: EventStream) -> u64 {
        self.opened += 1;
        self.open.insert(container_id.clone(), Stream { events, number: self.opened });
        self.opened
    }

    /// Writes an event, and returns whether the stream is still open.
    ///
    /// If the executor is not reading, its stream is closed and it may resubscribe.
    pub(crate) fn send(&mut self, container_id: &ContainerId, event: &Event) -> bool {
        let Some(stream) = self.open.get(container_id) else { return false };
        let written = stream.events.write(event);
        if let Err(error) = &written {
            tracing::warn!(%container_id, %error, "closing an executor's stream");
            self.open.remove(container_id);
        }
        written.is_ok()
    }

    /// Closes a container's stream.
    pub(crate) fn close(&mut self, container_id: &ContainerId) {
        self.open.remove(container_id);
        self.callers.remove(container_id);
    }

    /// A future that completes when the container's current stream is closed. `None` if no stream is open.
    pub(crate) fn closed(&self, container_id: &ContainerId) -> Option<Future<()>> {
        self.open.get(container_id).map(|stream| stream.events.closed())
    }

    pub(crate) fn is_current(&self, container_id: &ContainerId, number: u64) -> bool {
        self.open.get(container_id).is_some_and(|stream| stream.number == number)
    }
}
