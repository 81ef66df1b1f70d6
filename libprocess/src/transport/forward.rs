//! Proxies HTTP requests to other nodes, for clients that cannot reach those nodes directly.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use actix_http::body::BodySize;
use actix_http::error::{ParseError, PayloadError};
use actix_http::h1::{ClientCodec, ClientPayloadCodec, Message, MessageType};
use actix_http::{ConnectionType, RequestHead, ResponseHead, Uri};
use bytes::{Bytes, BytesMut};
use tokio::io::AsyncReadExt;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};
use tokio_util::codec::{Decoder, Encoder};

use super::dial::dial;
use super::handshake::ConnectError;
use super::idle::IdleConnections;
use super::write_all;
use crate::access::PeerPolicy;
use crate::http::{Body, BodyWriter, HeaderValue, Outgoing, Response, StatusCode, header};
use crate::net::Address;
use crate::net::tcp_options::{fail_fast, tolerate_outages};
use crate::tls::{Socket, TlsContext};

/// Timeout for connecting and receiving the start of the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum bytes buffered for a slow client before backpressure is applied to the upstream node.
pub(super) const WAITING_MAX: usize = 1 << 20;
pub(super) const PAUSE: Duration = Duration::from_millis(10);

/// An error from proxying a request.
#[derive(Debug, thiserror::Error)]
enum ForwardError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it closed the connection unexpectedly")]
    Closed,
    #[error("its certificate belongs to another node")]
    WrongServer,
    #[error("the response is not HTTP: {0}")]
    Head(#[from] ParseError),
    #[error("the response is not HTTP: {0}")]
    Body(#[from] PayloadError),
    #[error("the path of the request is invalid: {0}")]
    Path(#[from] actix_http::uri::InvalidUri),
}

/// Proxies `request` to `to` and returns the response. Holds `permit` until the response body is complete.
pub(super) async fn forward(
    to: Address,
    request: Outgoing,
    permit: OwnedSemaphorePermit,
    secure: Option<Arc<TlsContext>>,
    policy: Option<Arc<dyn PeerPolicy>>,
    idle: IdleConnections,
) -> Response {
    let response = proxy(to, request, permit, secure.as_deref(), policy.as_deref(), &idle);
    match timeout(RESPONSE_TIMEOUT, response).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => Response::text(StatusCode::BAD_GATEWAY, format!("No answer from {to}: {error}")),
        Err(_) => {
            let why = format!("No answer from {to} within {} s", RESPONSE_TIMEOUT.as_secs());
            Response::text(StatusCode::GATEWAY_TIMEOUT, why)
        }
    }
}

/// A connection on which the head of a response has arrived.
struct Exchange {
    stream: Socket,
    codec: ClientCodec,
    head: ResponseHead,
    /// What was read after the head.
    bytes: BytesMut,
}

async fn send_request(
    mut stream: Socket,
    to: Address,
    request: &Outgoing,
    policy: Option<&dyn PeerPolicy>,
) -> Result<Exchange, ForwardError> {
    let is_expected = match &request.server {
        Some(server) => stream.peer_name().as_deref() == Some(server.as_str()),
        None => policy.is_none_or(|policy| policy.may_serve(stream.peer_name().as_deref())),
    };
    if !is_expected {
        return Err(ForwardError::WrongServer);
    }
    fail_fast(stream.tcp());
    let mut codec = ClientCodec::default();
    let mut bytes = BytesMut::new();
    let size = match request.body.len() {
        0 => BodySize::None,
        length => BodySize::Sized(length as u64),
    };
    codec.encode(Message::Item((head(to, request)?.into(), size)), &mut bytes)?;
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
    Ok(Exchange { stream, codec, head, bytes })
}

async fn proxy(
    to: Address,
    request: Outgoing,
    permit: OwnedSemaphorePermit,
    secure: Option<&TlsContext>,
    policy: Option<&dyn PeerPolicy>,
    idle: &IdleConnections,
) -> Result<Response, ForwardError> {
    let Exchange { stream, codec, head, bytes } = if request.keep_alive
        && let Some(stream) = idle.take(to)
        && let Ok(exchange) = send_request(stream, to, &request, policy).await
    {
        exchange
    } else {
        send_request(dial(to, secure).await?, to, &request, policy).await?
    };
    let is_reusable = request.keep_alive && head.keep_alive();
    // Tolerate outages from here on: this may be a session whose command is killed when the connection
    // closes.
    tolerate_outages(stream.tcp());
    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        #[cfg(feature = "websocket")]
        return Ok(super::forward_web_socket::proxy_websocket(
            &request,
            &head.headers,
            stream,
            bytes,
            permit,
        ));
        #[cfg(not(feature = "websocket"))]
        return Ok(Response::text(
            StatusCode::NOT_IMPLEMENTED,
            "This node was built without the `websocket` feature.",
        ));
    }
    let mut response = Response::new(head.status);
    // With chunked encoding, `Content-Length` cannot be trusted.
    let length = head.headers.get(header::CONTENT_LENGTH);
    let length = length.filter(|_| !head.headers.contains_key(header::TRANSFER_ENCODING));
    let length = length.and_then(|it| it.to_str().ok()?.parse().ok());
    response.headers = head.headers;
    // These headers apply only to the upstream connection.
    for name in [header::CONNECTION, header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::DATE] {
        response.headers.remove(name);
    }
    if codec.message_type() == MessageType::None {
        return Ok(response);
    }
    let mut upstream = UpstreamBody { stream, bytes, codec: codec.into_payload_codec() };
    if length.is_some_and(|length: usize| length <= request.whole_max) {
        let mut body = BytesMut::new();
        while let Some(piece) = upstream.next().await? {
            body.extend_from_slice(&piece);
        }
        if is_reusable && upstream.bytes.is_empty() {
            idle.put(to, upstream.stream);
        }
        return Ok(response.body(body));
    }
    let (writer, reader) = BodyWriter::new();
    response.body = Body::Stream(reader);
    actix_rt::spawn(async move {
        upstream.copy_to(writer).await;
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
        false if request.keep_alive => ConnectionType::KeepAlive,
        false => ConnectionType::Close,
    });
    Ok(head)
}

/// The body of an upstream response.
struct UpstreamBody {
    stream: Socket,
    bytes: BytesMut,
    codec: ClientPayloadCodec,
}

impl UpstreamBody {
    /// Returns the next chunk, or `None` at the end of the body.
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

    /// Copies the body at the client's pace, until it is complete or either side disconnects.
    async fn copy_to(mut self, to: BodyWriter) {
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
                Ok(None) => return to.finish(),
                Err(error) => {
                    tracing::debug!(%error, "the upstream response is incomplete");
                    return to.abort();
                }
            }
        }
    }
}
