//! Event streams: long-lived HTTP responses with one RecordIO record per event.

use bytes::Bytes;
use libprocess::Future;
use libprocess::http::{BodyWriter, Response, WriteError};
use prost::Message;
use serde::Serialize;

use crate::Media;

/// Writes events to a client. Dropping the stream closes the response after the events already written.
#[derive(Debug)]
pub struct EventStream {
    body: BodyWriter,
    media: Media,
}

impl EventStream {
    /// Creates a stream, and the response to return to the client.
    pub fn open(media: Media) -> (Response, EventStream) {
        let (response, body) = Response::event_stream(media.name());
        (response, EventStream { body, media })
    }

    /// Returns a future that resolves when the client disconnects. It is abandoned if the stream is dropped
    /// first.
    pub fn closed(&self) -> Future<()> {
        self.body.closed()
    }

    /// Returns the number of bytes buffered for the client.
    pub fn n_waiting(&self) -> usize {
        self.body.n_waiting()
    }

    /// Writes an event.
    ///
    /// # Errors
    ///
    /// Fails if the client has disconnected, or reads so slowly that its buffer is full. The caller should
    /// then drop the stream.
    pub fn write<M: Message + Serialize>(&self, event: &M) -> Result<(), WriteError> {
        self.write_record(Self::record(self.media, event))
    }

    /// Encodes an event once, for writing to several streams.
    pub fn record<M: Message + Serialize>(media: Media, event: &M) -> Bytes {
        mesos_api::recordio::encode(&media.encode(event)).into()
    }

    /// Writes an already encoded event.
    ///
    /// # Errors
    ///
    /// See [`write`](Self::write).
    pub fn write_record(&self, record: Bytes) -> Result<(), WriteError> {
        self.body.write(record)
    }
}
