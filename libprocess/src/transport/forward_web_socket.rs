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
use crate::http::{Outgoing, Response, WebSocket};
use crate::tls::Socket;

/// Maximum size of a WebSocket message from the upstream node, in bytes.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
const READ_BYTES: usize = 64 << 10;

/// Bridges the client's WebSocket to the upstream node's.
pub(super) fn proxy_websocket(
    request: &Outgoing,
    stream: Socket,
    bytes: BytesMut,
    permit: OwnedSemaphorePermit,
) -> Response {
    let (say, said) = unbounded_channel();
    let receive = move |text: String| {
        let (promise, passed) = Promise::new();
        // If the send fails, the connection is closing.
        let _ = say.send((text, promise));
        passed
    };
    match WebSocket::accept_with(&request.headers, receive) {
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
