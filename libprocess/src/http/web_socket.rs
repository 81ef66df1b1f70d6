//! Server-side WebSockets (RFC 6455). A client may send only text messages.

use actix_http::ws::{CloseCode, CloseReason, Codec, Frame, Item, Message, ProtocolError, hash_key};
use actix_web::dev::Payload;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use tokio_util::codec::{Decoder, Encoder};

use super::response_stream::Watch;
use super::{Body, BodyReader, BodyWriter, HeaderMap, Request, Response, StatusCode, WriteError};
use crate::future::Future;

/// Maximum size of an incoming message, in bytes.
const MAX_TEXT: usize = 64 << 10;

/// A process's handle to a WebSocket. Dropping it closes the connection.
///
/// Outgoing messages are buffered like any streaming body, so a client that does not read is disconnected.
#[derive(Debug)]
pub struct WebSocket(BodyWriter);

impl WebSocket {
    /// Accepts a WebSocket upgrade request. The handler must return the resulting response.
    ///
    /// `receive` is called with each text message. The next message is read only once its future is complete,
    /// which applies backpressure to the client.
    ///
    /// # Errors
    ///
    /// Returns a 426 response if the request is not a WebSocket upgrade.
    pub fn accept(
        request: &Request,
        receive: impl FnMut(String) -> Future<()> + Send + 'static,
    ) -> Result<(Response, WebSocket), Response> {
        WebSocket::accept_with(&request.headers, receive)
    }

    /// Like [`accept`](Self::accept), given only the request headers.
    pub(crate) fn accept_with(
        headers: &HeaderMap,
        receive: impl FnMut(String) -> Future<()> + Send + 'static,
    ) -> Result<(Response, WebSocket), Response> {
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let asks = header("Upgrade").is_some_and(|it| it.eq_ignore_ascii_case("websocket"))
            && header("Sec-WebSocket-Version") == Some("13");
        let Some(key) = header("Sec-WebSocket-Key").filter(|_| asks) else {
            let why =
                "This is the address of a WebSocket, version 13. A browser opens it with `new WebSocket(…)`.";
            return Err(Response::text(StatusCode::UPGRADE_REQUIRED, why).header("Upgrade", "websocket"));
        };
        let accepted = hash_key(key.as_bytes());
        let (writer, reader) = BodyWriter::new();
        writer.allow_end();
        let mut response = Response::new(StatusCode::SWITCHING_PROTOCOLS)
            .header("Upgrade", "websocket")
            .header("Sec-WebSocket-Accept", &String::from_utf8_lossy(&accepted));
        response.body = Body::Socket(SocketBody { reader, receive: Box::new(receive) });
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
    receive: Box<dyn FnMut(String) -> Future<()> + Send>,
}

impl std::fmt::Debug for SocketBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SocketBody").finish_non_exhaustive()
    }
}

impl SocketBody {
    /// Spawns a task that reads the client's frames, and returns the outgoing body.
    pub(crate) fn start(self, payload: Payload) -> BodyReader {
        let SocketBody { reader, mut receive } = self;
        let answers = reader.watch();
        actix_rt::spawn(async move {
            let reason = read(payload, &mut receive, &answers).await;
            answers.end(reason.map_or(Bytes::new(), |reason| encoded(Message::Close(Some(reason)))));
        });
        reader
    }
}

/// Reads frames until the connection closes, or returns the reason to close it with.
async fn read(
    mut payload: Payload,
    receive: &mut (dyn FnMut(String) -> Future<()> + Send),
    answers: &Watch,
) -> Option<CloseReason> {
    let too_large = || Some((CloseCode::Size, format!("a message may have at most {MAX_TEXT} bytes")).into());
    let mut codec = Codec::new().max_size(MAX_TEXT);
    let (mut bytes, mut text) = (BytesMut::new(), BytesMut::new());
    loop {
        let frame = match codec.decode(&mut bytes) {
            Ok(Some(frame)) => frame,
            Ok(None) => {
                bytes.extend_from_slice(&payload.next().await?.ok()?);
                continue;
            }
            Err(ProtocolError::Overflow) => return too_large(),
            Err(error) => return Some((CloseCode::Protocol, error.to_string()).into()),
        };
        let complete = match frame {
            Frame::Text(part) | Frame::Continuation(Item::Last(part)) => {
                text.extend_from_slice(&part);
                true
            }
            Frame::Continuation(Item::FirstText(part) | Item::Continue(part)) => {
                text.extend_from_slice(&part);
                false
            }
            Frame::Ping(data) => {
                answers.write(encoded(Message::Pong(data))).ok()?;
                continue;
            }
            Frame::Pong(_) => continue,
            Frame::Binary(_) | Frame::Continuation(Item::FirstBinary(_)) => {
                return Some((CloseCode::Unsupported, "only text messages are supported").into());
            }
            Frame::Close(_) => return Some(CloseCode::Normal.into()),
        };
        if text.len() > MAX_TEXT {
            return too_large();
        }
        if complete {
            let Ok(text) = String::from_utf8(text.split().to_vec()) else {
                return Some((CloseCode::Invalid, "a text message must be UTF-8").into());
            };
            // Abandoned if the process has exited, in which case it has dropped its `WebSocket` too.
            let _ = receive(text).await;
        }
    }
}

fn encoded(message: Message) -> Bytes {
    let mut bytes = BytesMut::new();
    // Fails for continuations only.
    let _ = Codec::new().encode(message, &mut bytes);
    bytes.freeze()
}
