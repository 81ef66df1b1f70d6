//! Streaming request bodies, for requests that may stay open indefinitely.

use actix_web::dev::Payload;
use bytes::Bytes;
use futures_util::StreamExt;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::future::{Future, Promise};

/// A streaming request body. Applies backpressure: the connection reads only when the next chunk is
/// requested.
#[derive(Debug)]
pub struct IncomingBody(UnboundedSender<Promise<Option<Bytes>>>);

impl IncomingBody {
    /// Requests the next chunk. The future resolves to `None` at the end of the body, and is abandoned if the
    /// client disconnects.
    pub fn next(&self) -> Future<Option<Bytes>> {
        let (promise, next) = Promise::new();
        // If the request has finished, the send fails and abandons the promise.
        let _ = self.0.send(promise);
        next
    }
}

/// The connection's half of an [`IncomingBody`].
pub(crate) struct ChunkRequests(UnboundedReceiver<Promise<Option<Bytes>>>);

pub(crate) fn incoming() -> (IncomingBody, ChunkRequests) {
    let (ask, asked) = unbounded_channel();
    (IncomingBody(ask), ChunkRequests(asked))
}

impl ChunkRequests {
    /// Serves chunk requests from `payload` until the process drops the body or a read fails.
    pub(crate) async fn forward(mut self, payload: &mut Payload) {
        while let Some(next) = self.0.recv().await {
            match payload.next().await {
                Some(Ok(piece)) => next.set(Some(piece)),
                None => next.set(None),
                // Abandon the promise, so that a read error is not mistaken for the end of the body.
                Some(Err(_)) => return,
            }
        }
    }
}
