//! Event streams: HTTP responses that stay open, with one RecordIO record for each event.

use bytes::Bytes;
use libprocess::Future;
use libprocess::http::{BodyWriter, Response, WriteError};
use prost::Message;
use serde::Serialize;

use crate::Media;

/// Writes events to a client. Dropping it ends the response after the events that were written.
#[derive(Debug)]
pub struct EventStream {
    body: BodyWriter,
    media: Media,
}

impl EventStream {
    /// Creates a stream, and the response to return to the client.
    pub fn open(media: Media) -> (Response, EventStream) {
        let (response, body) = Response::stream(media.name());
        (response, EventStream { body, media })
    }

    /// Settled when the client disconnects. Abandoned if the stream is dropped first.
    pub fn closed(&self) -> Future<()> {
        self.body.closed()
    }

    /// Bytes that the client has not read yet.
    pub fn n_waiting(&self) -> usize {
        self.body.n_waiting()
    }

    /// Writes an event.
    ///
    /// # Errors
    /// The client has disconnected, or reads so slowly that its buffer is full. Drop the stream then.
    pub fn write<M: Message + Serialize>(&self, event: &M) -> Result<(), WriteError> {
        self.write_record(Self::record(self.media, event))
    }

    /// Encodes an event for several streams.
    pub fn record<M: Message + Serialize>(media: Media, event: &M) -> Bytes {
        api::recordio::encode(&media.encode(event)).into()
    }

    /// Writes an event that is encoded already. See [`write`](Self::write).
    ///
    /// # Errors
    /// As there.
    pub fn write_record(&self, record: Bytes) -> Result<(), WriteError> {
        self.body.write(record)
    }
}
