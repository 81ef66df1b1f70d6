//! Bodies that a process reads while they arrive, because they may have no end for a long time.

use actix_web::dev::Payload;
use bytes::Bytes;
use futures_util::StreamExt;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::future::{Future, Promise};

/// The body of a request, piece by piece. The client is held back while nobody asks for the next piece.
#[derive(Debug)]
pub struct ArrivingBody(UnboundedSender<Promise<Option<Bytes>>>);

impl ArrivingBody {
    /// The next piece, or `None` at the end. Abandoned if the client disconnects.
    pub fn next(&self) -> Future<Option<Bytes>> {
        let (promise, next) = Promise::new();
        // If it fails, the request is over, and the promise is dropped.
        let _ = self.0.send(promise);
        next
    }
}

/// The connection's end of an [`ArrivingBody`].
pub(super) struct Asked(UnboundedReceiver<Promise<Option<Bytes>>>);

pub(super) fn arriving() -> (ArrivingBody, Asked) {
    let (ask, asked) = unbounded_channel();
    (ArrivingBody(ask), Asked(asked))
}

impl Asked {
    /// Passes the body on until its end, or until the process has enough of it.
    pub(super) async fn pass_on(mut self, payload: &mut Payload) {
        while let Some(next) = self.0.recv().await {
            match payload.next().await {
                Some(Ok(piece)) => next.set(Some(piece)),
                None => next.set(None),
                // The promise is dropped: this is not the end of the body.
                Some(Err(_)) => return,
            }
        }
    }
}
