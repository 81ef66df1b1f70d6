//! Server-side WebSockets (RFC 6455).

use actix_http::ws::{CloseCode, CloseReason, Codec, Frame, Item, Message, ProtocolError, hash_key};
use actix_web::dev::Payload;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use tokio_util::codec::{Decoder, Encoder};

use super::response_stream::Watch;
use super::{
    BINARY_LIMIT_HEADER, Body, BodyReader, BodyWriter, HeaderMap, Request, Response, StatusCode, WriteError,
};
use crate::future::Future;

/// Maximum size of an incoming text message, in bytes.
const MAX_TEXT: usize = 64 << 10;
/// Maximum size of an incoming binary message, in bytes.
const MAX_BINARY: usize = 256 << 10;

/// A message from a client.
#[derive(Debug, PartialEq, Eq)]
pub enum SocketMessage {
    /// At most 64 KiB.
    Text(String),
    /// At most 256 KiB.
    Binary(Bytes),
}

/// The kinds of messages that a socket takes from its client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Accepted {
    Text,
    TextAndBinary,
}

type Receiver = dyn FnMut(SocketMessage) -> Future<()> + Send;

/// A process's handle to a WebSocket. Dropping it closes the connection.
///
/// Outgoing messages are buffered like any streaming body, so a client that does not read is disconnected.
#[derive(Debug)]
pub struct WebSocket(BodyWriter);

impl WebSocket {
    /// Accepts a WebSocket upgrade request. The handler must return the resulting response.
    ///
    /// `receive` is called with each text message. The next message is read only once its future is complete,
    /// which applies backpressure to the client. A binary message closes the connection.
    ///
    /// # Errors
    ///
    /// Returns a 426 response if the request is not a WebSocket upgrade.
    pub fn accept(
        request: &Request,
        mut receive: impl FnMut(String) -> Future<()> + Send + 'static,
    ) -> Result<(Response, WebSocket), Response> {
        WebSocket::accept_with(&request.headers, Accepted::Text, move |message| match message {
            SocketMessage::Text(text) => receive(text),
            SocketMessage::Binary(_) => Future::ready(()),
        })
    }

    /// Like [`accept`](Self::accept), but `receive` gets binary messages too. The response tells the client so, in
    /// [`BINARY_LIMIT_HEADER`].
    ///
    /// # Errors
    ///
    /// As [`accept`](Self::accept).
    pub fn accept_binary(
        request: &Request,
        receive: impl FnMut(SocketMessage) -> Future<()> + Send + 'static,
    ) -> Result<(Response, WebSocket), Response> {
        WebSocket::accept_with(&request.headers, Accepted::TextAndBinary, receive)
    }

    pub(crate) fn accept_with(
        headers: &HeaderMap,
        accepted: Accepted,
        receive: impl FnMut(SocketMessage) -> Future<()> + Send + 'static,
    ) -> Result<(Response, WebSocket), Response> {
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let asks = header("Upgrade").is_some_and(|it| it.eq_ignore_ascii_case("websocket"))
            && header("Sec-WebSocket-Version") == Some("13");
        let Some(key) = header("Sec-WebSocket-Key").filter(|_| asks) else {
            let why =
                "This is the address of a WebSocket, version 13. A browser opens it with `new WebSocket(…)`.";
            return Err(Response::text(StatusCode::UPGRADE_REQUIRED, why).header("Upgrade", "websocket"));
        };
        let proof = hash_key(key.as_bytes());
        let (writer, reader) = BodyWriter::new();
        writer.allow_end();
        let mut response = Response::new(StatusCode::SWITCHING_PROTOCOLS)
            .header("Upgrade", "websocket")
            .header("Sec-WebSocket-Accept", &String::from_utf8_lossy(&proof));
        if accepted == Accepted::TextAndBinary {
            response = response.header(BINARY_LIMIT_HEADER, &MAX_BINARY.to_string());
        }
        response.body = Body::Socket(SocketBody { reader, accepted, receive: Box::new(receive) });
        Ok((response, WebSocket(writer)))
    }

    /// Sends a text message.
    ///
    /// # Errors
    ///
    /// `Closed` if the client has disconnected, or `Full` if it reads too slowly.
    pub fn send(&self, text: impl Into<String>) -> Result<(), WriteError> {
        self.0.write(encoded(Message::Text(text.into().into())))
    }

    /// Sends a binary message.
    ///
    /// # Errors
    ///
    /// As [`send`](Self::send).
    pub fn send_bytes(&self, bytes: impl Into<Bytes>) -> Result<(), WriteError> {
        self.0.write(encoded(Message::Binary(bytes.into())))
    }

    /// Returns the number of buffered bytes not yet sent to the client.
    pub fn n_waiting(&self) -> usize {
        self.0.n_waiting()
    }

    /// Returns a future that resolves when the client disconnects or is cut off.
    pub fn closed(&self) -> Future<()> {
        self.0.closed()
    }
}

/// The connection's half of a WebSocket.
pub struct SocketBody {
    reader: BodyReader,
    accepted: Accepted,
    receive: Box<Receiver>,
}

impl std::fmt::Debug for SocketBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SocketBody").finish_non_exhaustive()
    }
}

impl SocketBody {
    /// Spawns a task that reads the client's frames, and returns the outgoing body.
    pub(crate) fn start(self, payload: Payload) -> BodyReader {
        let SocketBody { reader, accepted, mut receive } = self;
        let answers = reader.watch();
        actix_rt::spawn(async move {
            let reason = read(payload, accepted, &mut receive, &answers).await;
            answers.end(reason.map_or(Bytes::new(), |reason| encoded(Message::Close(Some(reason)))));
        });
        reader
    }
}

/// Reads frames until the connection closes, or returns the reason to close it with.
async fn read(
    mut payload: Payload,
    accepted: Accepted,
    receive: &mut Receiver,
    answers: &Watch,
) -> Option<CloseReason> {
    let too_large =
        |limit| Some((CloseCode::Size, format!("a message may have at most {limit} bytes")).into());
    let frame_limit = if accepted == Accepted::Text { MAX_TEXT } else { MAX_BINARY };
    let mut codec = Codec::new().max_size(frame_limit);
    let mut bytes = BytesMut::new();
    let mut fragments = BytesMut::new();
    // The first fragment of a message gives its kind.
    let mut is_binary = false;
    loop {
        let frame = match codec.decode(&mut bytes) {
            Ok(Some(frame)) => frame,
            Ok(None) => {
                bytes.extend_from_slice(&payload.next().await?.ok()?);
                continue;
            }
            Err(ProtocolError::Overflow) => return too_large(frame_limit),
            Err(error) => return Some((CloseCode::Protocol, error.to_string()).into()),
        };
        match frame {
            Frame::Text(_) | Frame::Continuation(Item::FirstText(_)) => is_binary = false,
            Frame::Binary(_) | Frame::Continuation(Item::FirstBinary(_)) => is_binary = true,
            _ => {}
        }
        let (part, is_last) = match frame {
            Frame::Text(part) | Frame::Binary(part) | Frame::Continuation(Item::Last(part)) => (part, true),
            Frame::Continuation(Item::FirstText(part) | Item::FirstBinary(part) | Item::Continue(part)) => {
                (part, false)
            }
            Frame::Ping(data) => {
                answers.write(encoded(Message::Pong(data))).ok()?;
                continue;
            }
            Frame::Pong(_) => continue,
            Frame::Close(_) => return Some(CloseCode::Normal.into()),
        };
        if is_binary && accepted == Accepted::Text {
            return Some((CloseCode::Unsupported, "only text messages are supported").into());
        }
        let limit = if is_binary { MAX_BINARY } else { MAX_TEXT };
        if fragments.len() + part.len() > limit {
            return too_large(limit);
        }
        fragments.extend_from_slice(&part);
        if !is_last {
            continue;
        }
        let whole = fragments.split().freeze();
        let message = if is_binary {
            SocketMessage::Binary(whole)
        } else if let Ok(text) = String::from_utf8(whole.into()) {
            SocketMessage::Text(text)
        } else {
            return Some((CloseCode::Invalid, "a text message must be UTF-8").into());
        };
        // Abandoned if the process has exited, in which case it has dropped its `WebSocket` too.
        let _ = receive(message).await;
    }
}

fn encoded(message: Message) -> Bytes {
    let mut bytes = BytesMut::new();
    // Fails for continuations only.
    let _ = Codec::new().encode(message, &mut bytes);
    bytes.freeze()
}
