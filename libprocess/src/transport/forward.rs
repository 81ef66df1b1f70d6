//! Passes HTTP requests on to other nodes, and their answers back, for clients that cannot reach these nodes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use actix_http::body::BodySize;
use actix_http::error::{ParseError, PayloadError};
use actix_http::h1::{ClientCodec, ClientPayloadCodec, Message, MessageType};
use actix_http::{ConnectionType, RequestHead, Uri, ws};
use bytes::{Bytes, BytesMut};
use tokio::io::AsyncReadExt;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{sleep, timeout};
use tokio_util::codec::{Decoder, Encoder};

use super::dial::dial;
use super::handshake::ConnectError;
use super::write_all;
use crate::future::Promise;
use crate::http::{Body, BodyWriter, HeaderValue, Outgoing, Response, StatusCode, WebSocket, header};
use crate::socket::Socket;
use crate::tcp_options::{fail_fast, tolerate_outages};
use crate::tls::Secure;
use crate::upid::Address;

/// The time for a connection, and for the beginning of the answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// The most bytes that wait for a slow client. After that, the other node waits.
const WAITING_MAX: usize = 1 << 20;
const PAUSE: Duration = Duration::from_millis(10);
/// The longest text that the other node may send through a WebSocket.
const TEXT_MAX: usize = 1 << 20;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
enum ForwardError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it closed the connection too early")]
    Closed,
    #[error("the answer is not HTTP: {0}")]
    Head(#[from] ParseError),
    #[error("the answer is not HTTP: {0}")]
    Body(#[from] PayloadError),
    #[error("the path of the request is invalid: {0}")]
    Path(#[from] actix_http::uri::InvalidUri),
}

/// Answers with what the other node answers. The permit is given back at the end of the answer.
pub(super) async fn forward(
    to: Address,
    request: Outgoing,
    permit: OwnedSemaphorePermit,
    secure: Option<Arc<Secure>>,
) -> Response {
    match timeout(ANSWER_WITHIN, ask(to, request, permit, secure.as_deref())).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => Response::text(StatusCode::BAD_GATEWAY, format!("No answer from {to}: {error}")),
        Err(_) => {
            let why = format!("No answer from {to} within {} s", ANSWER_WITHIN.as_secs());
            Response::text(StatusCode::GATEWAY_TIMEOUT, why)
        }
    }
}

async fn ask(
    to: Address,
    request: Outgoing,
    permit: OwnedSemaphorePermit,
    secure: Option<&Secure>,
) -> Result<Response, ForwardError> {
    let mut stream = dial(to, secure).await?;
    fail_fast(stream.tcp());
    let mut codec = ClientCodec::default();
    let mut bytes = BytesMut::new();
    let size = match request.body.len() {
        0 => BodySize::None,
        length => BodySize::Sized(length as u64),
    };
    codec.encode(Message::Item((head(to, &request)?.into(), size)), &mut bytes)?;
    bytes.extend_from_slice(&request.body);
    write_all(&mut stream, &bytes).await?;
    bytes.clear();
    let head = loop {
        if let Some(head) = codec.decode(&mut bytes)? {
            break head;
        }
        if stream.read_buf(&mut bytes).await? == 0 {
            return Err(ForwardError::Closed);
        }
    };
    // What follows may be a session, whose command is killed when the connection closes.
    tolerate_outages(stream.tcp());
    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        return Ok(join(&request, stream, bytes, permit));
    }
    let mut response = Response::new(head.status);
    // A body in chunks may have any length, whatever else the other node says about it.
    let length = head.headers.get(header::CONTENT_LENGTH);
    let length = length.filter(|_| !head.headers.contains_key(header::TRANSFER_ENCODING));
    let length = length.and_then(|it| it.to_str().ok()?.parse().ok());
    response.headers = head.headers;
    // These describe the connection to the other node.
    for name in [header::CONNECTION, header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::DATE] {
        response.headers.remove(name);
    }
    if codec.message_type() == MessageType::None {
        return Ok(response);
    }
    let mut arriving = Arriving { stream, bytes, codec: codec.into_payload_codec() };
    if length.is_some_and(|length: usize| length <= request.whole_max) {
        let mut body = BytesMut::new();
        while let Some(piece) = arriving.next().await? {
            body.extend_from_slice(&piece);
        }
        return Ok(response.body(body));
    }
    let (writer, reader) = BodyWriter::new();
    response.body = Body::Stream(reader);
    actix_rt::spawn(async move {
        arriving.pass_on(writer).await;
        drop(permit);
    });
    Ok(response)
}

fn head(to: Address, request: &Outgoing) -> Result<RequestHead, ForwardError> {
    let mut head = RequestHead::default();
    head.method = request.method.clone();
    head.uri = request.path.parse::<Uri>()?;
    head.headers = request.headers.clone();
    if let Ok(host) = HeaderValue::try_from(to.to_string()) {
        head.headers.insert(header::HOST, host);
    }
    head.set_connection_type(match request.headers.contains_key(header::UPGRADE) {
        true => ConnectionType::Upgrade,
        false => ConnectionType::Close,
    });
    Ok(head)
}

/// The body of an answer.
struct Arriving {
    stream: Socket,
    bytes: BytesMut,
    codec: ClientPayloadCodec,
}

impl Arriving {
    /// The next piece; `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, ForwardError> {
        loop {
            if let Some(piece) = self.codec.decode(&mut self.bytes)? {
                return Ok(piece);
            }
            if self.stream.read_buf(&mut self.bytes).await? == 0 {
                return Err(ForwardError::Closed);
            }
        }
    }

    /// Writes the body as fast as the client reads, until either end leaves.
    async fn pass_on(mut self, to: BodyWriter) {
        let mut left = to.closed();
        loop {
            while to.n_waiting() > WAITING_MAX {
                sleep(PAUSE).await;
            }
            let piece = tokio::select! {
                piece = self.next() => piece,
                _ = &mut left => return,
            };
            match piece {
                Ok(Some(piece)) => {
                    if to.write(piece).is_err() {
                        return;
                    }
                }
                Ok(None) => return,
                Err(error) => {
                    tracing::debug!(%error, "the answer of another node is incomplete");
                    return to.break_off();
                }
            }
        }
    }
}

/// Joins the client's WebSocket to that of the other node.
fn join(request: &Outgoing, stream: Socket, bytes: BytesMut, permit: OwnedSemaphorePermit) -> Response {
    let (say, said) = unbounded_channel();
    let receive = move |text: String| {
        let (promise, passed) = Promise::new();
        // If it fails, the connection ends.
        let _ = say.send((text, promise));
        passed
    };
    match WebSocket::accept_with(&request.headers, receive) {
        Ok((response, socket)) => {
            actix_rt::spawn(async move {
                talk(stream, bytes, socket, said).await;
                drop(permit);
            });
            response
        }
        Err(refused) => refused,
    }
}

/// Passes texts on in both directions, until either end leaves.
async fn talk(
    stream: Socket,
    mut bytes: BytesMut,
    client: WebSocket,
    mut said: UnboundedReceiver<(String, Promise<()>)>,
) {
    let (mut from, mut to) = tokio::io::split(stream);
    let there = async {
        let mut frame = BytesMut::new();
        while let Some((text, passed)) = said.recv().await {
            // Fails for continuations only.
            let _ = ws::Codec::new().client_mode().encode(ws::Message::Text(text.into()), &mut frame);
            if write_all(&mut to, &frame).await.is_err() {
                return;
            }
            frame.clear();
            passed.set(());
        }
    };
    let back = async {
        let mut codec = ws::Codec::new().client_mode().max_size(TEXT_MAX);
        loop {
            match codec.decode(&mut bytes) {
                Ok(Some(ws::Frame::Text(text))) => {
                    if client.send(String::from_utf8_lossy(&text)).is_err() {
                        return;
                    }
                    while client.n_waiting() > WAITING_MAX {
                        sleep(PAUSE).await;
                    }
                }
                Ok(None) => match from.read_buf(&mut bytes).await {
                    Ok(1..) => {}
                    _ => return,
                },
                // Nodes send whole texts only.
                Ok(Some(_)) | Err(_) => return,
            }
        }
    };
    tokio::select! {
        () = there => {}
        () = back => {}
        _ = client.closed() => {}
    }
}
