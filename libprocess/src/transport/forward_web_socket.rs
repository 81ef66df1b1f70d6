//! Proxies a WebSocket between a client and another node.

use actix_http::ws;
use bytes::BytesMut;
use tokio::io::AsyncReadExt;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::sleep;
use tokio_util::codec::{Decoder, Encoder};

use super::forward::{PAUSE, WAITING_MAX};
use super::write_all;
use crate::future::Promise;
use crate::http::{Accepted, BINARY_LIMIT_HEADER, HeaderMap, Outgoing, Response, SocketMessage, WebSocket};
use crate::tls::Socket;

/// Maximum size of a WebSocket message from the upstream node, in bytes.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
const READ_BYTES: usize = 64 << 10;

/// Bridges the client's WebSocket to the upstream node's, which has responded with `upstream_headers`.
pub(super) fn proxy_websocket(
    request: &Outgoing,
    upstream_headers: &HeaderMap,
    stream: Socket,
    bytes: BytesMut,
    permit: OwnedSemaphorePermit,
) -> Response {
    let (say, said) = unbounded_channel();
    let receive = move |message: SocketMessage| {
        let (promise, passed) = Promise::new();
        // If the send fails, the connection is closing.
        let _ = say.send((message, promise));
        passed
    };
    let takes_binary = upstream_headers.contains_key(BINARY_LIMIT_HEADER);
    let accepted = if takes_binary { Accepted::TextAndBinary } else { Accepted::Text };
    match WebSocket::accept_with(&request.headers, accepted, receive) {
        Ok((response, socket)) => {
            actix_rt::spawn(async move {
                relay_messages(stream, bytes, socket, said).await;
                drop(permit);
            });
            response
        }
        Err(refused) => refused,
    }
}

/// Relays messages in both directions until either side disconnects.
async fn relay_messages(
    stream: Socket,
    mut bytes: BytesMut,
    client: WebSocket,
    mut said: UnboundedReceiver<(SocketMessage, Promise<()>)>,
) {
    let (mut from, mut to) = tokio::io::split(stream);
    let there = async {
        let mut frame = BytesMut::new();
        while let Some((message, passed)) = said.recv().await {
            let message = match message {
                SocketMessage::Text(text) => ws::Message::Text(text.into()),
                SocketMessage::Binary(data) => ws::Message::Binary(data),
            };
            // Fails for continuations only.
            let _ = ws::Codec::new().client_mode().encode(message, &mut frame);
            if write_all(&mut to, &frame).await.is_err() {
                return;
            }
            frame.clear();
            passed.set(());
        }
    };
    let back = async {
        let mut codec = ws::Codec::new().client_mode().max_size(MESSAGE_BYTES_MAX);
        loop {
            let sent = match codec.decode(&mut bytes) {
                Ok(Some(ws::Frame::Text(text))) => client.send(String::from_utf8_lossy(&text)),
                Ok(Some(ws::Frame::Binary(data))) => client.send_bytes(data),
                Ok(None) => {
                    bytes.reserve(READ_BYTES);
                    match from.read_buf(&mut bytes).await {
                        Ok(1..) => continue,
                        _ => return,
                    }
                }
                // Nodes send only unfragmented messages.
                Ok(Some(_)) | Err(_) => return,
            };
            if sent.is_err() {
                return;
            }
            while client.n_waiting() > WAITING_MAX {
                sleep(PAUSE).await;
            }
        }
    };
    tokio::select! {
        () = there => {}
        () = back => {}
        _ = client.closed() => {}
    }
}
