//! WebSocket sessions (RFC 6455), on tungstenite.

use std::io::Read;
use std::net::Shutdown;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use libprocess::http::BINARY_LIMIT_HEADER;
use libprocess::tls::explain;
use mesos_api::error::ErrorCode;
use mesos_detector::HostPort;
use tungstenite::protocol::Role;
use tungstenite::{ClientRequestBuilder, HandshakeError, Message, WebSocket};

use crate::http::MAX_HEAD_BYTES;
use crate::socket::{Socket, lock};
use crate::{Error, HttpClient, Response};

/// The sending half of a WebSocket. Clones may be used from any thread.
#[derive(Clone, Debug)]
pub struct WebSocketSender {
    frames: Arc<Mutex<WebSocket<Socket>>>,
    socket: Socket,
    binary_limit: Option<usize>,
}

/// The receiving half of a WebSocket. It answers pings while it receives.
#[derive(Debug)]
pub struct WebSocketReceiver(WebSocket<Socket>);

/// A message from the server.
#[derive(Debug, PartialEq)]
pub enum WebSocketMessage {
    /// UTF-8.
    Text(String),
    /// Any bytes.
    Binary(Vec<u8>),
}

impl HttpClient {
    /// Opens a WebSocket at `path`. Once connected, reads and writes have no timeout.
    ///
    /// # Errors
    /// [`Error::UpgradeRefused`] if the server responds with another status than 101 or rejects the client certificate;
    /// [`Error::Connect`], [`Error::NoResponse`], [`Error::InvalidRequest`].
    pub fn websocket(
        &self,
        to: &HostPort,
        path: &str,
    ) -> Result<(WebSocketSender, WebSocketReceiver), Error> {
        self.websocket_within(crate::http::CHANGE_TIMEOUT, to, path)
    }

    fn websocket_within(
        &self,
        handshake_timeout: Duration,
        to: &HostPort,
        path: &str,
    ) -> Result<(WebSocketSender, WebSocketReceiver), Error> {
        let uri = format!("ws://{to}{path}").parse().map_err(ureq::http::Error::from)?;
        let mut request = ClientRequestBuilder::new(uri);
        if let Some(value) = &self.authorization {
            request = request.with_header("Authorization", value);
        }
        let socket = self.socket(to)?;
        let set_timeouts = |it| socket.set_timeouts(it, it).map_err(|error| Error::from_io(to, error));
        set_timeouts(Some(handshake_timeout))?;
        let (receiver, response) = match tungstenite::client(request, socket.clone()) {
            Ok(opened) => opened,
            Err(HandshakeError::Failure(error)) => return Err(handshake_error(to, error, socket)),
            Err(HandshakeError::Interrupted(_)) => {
                return Err(Error::from_io(to, std::io::ErrorKind::TimedOut.into()));
            }
        };
        // A session may be idle for any length of time.
        set_timeouts(None)?;
        let frames = Arc::new(Mutex::new(WebSocket::from_raw_socket(socket.clone(), Role::Client, None)));
        let limit_header = response.headers().get(BINARY_LIMIT_HEADER);
        let binary_limit = limit_header.and_then(|value| value.to_str().ok()?.parse().ok());
        Ok((WebSocketSender { frames, socket, binary_limit }, WebSocketReceiver(receiver)))
    }
}

fn handshake_error(to: &HostPort, error: tungstenite::Error, socket: Socket) -> Error {
    let refused = |code, message: &str| Error::UpgradeRefused {
        address: to.clone(),
        code,
        message: message.to_owned(),
    };
    match error {
        tungstenite::Error::Http(response) => {
            let (head, body) = response.into_parts();
            let mut response = Response {
                status: head.status.as_u16(),
                headers: head.headers,
                stays_open: false,
                body: String::new(),
            };
            // tungstenite returns only the part of the body that arrived with the head.
            let mut body = body.unwrap_or_default();
            let length =
                response.header("Content-Length").and_then(|length| length.parse().ok()).unwrap_or(0);
            let _ = socket
                .take(MAX_HEAD_BYTES.min(length).saturating_sub(body.len() as u64))
                .read_to_end(&mut body);
            response.body = String::from_utf8_lossy(&body).into_owned();
            refused(response.code(), response.body.trim())
        }
        tungstenite::Error::Io(error) => match Error::from_io(to, error) {
            Error::Tls(error) => refused(ErrorCode::Unauthenticated, &explain(&error)),
            error => error,
        },
        error => Error::from_io(to, std::io::Error::other(error)),
    }
}

fn failed(error: tungstenite::Error) -> Error {
    Error::WebSocket(match error {
        tungstenite::Error::Io(error) => error.into(),
        error => error.into(),
    })
}

impl WebSocketSender {
    /// Sends a text message. Blocks under backpressure.
    ///
    /// # Errors
    /// [`Error::WebSocket`] if the connection is closed.
    pub fn send(&self, text: String) -> Result<(), Error> {
        lock(&self.frames).send(Message::text(text)).map_err(failed)
    }

    /// Returns the largest size of a binary message, in bytes, or `None` if the server takes only text.
    pub fn binary_limit(&self) -> Option<usize> {
        self.binary_limit
    }

    /// Sends a binary message. Blocks under backpressure.
    ///
    /// # Errors
    /// [`Error::WebSocket`] if the connection is closed.
    pub fn send_bytes(&self, bytes: Vec<u8>) -> Result<(), Error> {
        lock(&self.frames).send(Message::binary(bytes)).map_err(failed)
    }

    /// Shuts the TCP connection down without a closing handshake. A blocked [`WebSocketReceiver::receive`] fails.
    pub fn shutdown(&self) {
        let _ = self.socket.tcp().shutdown(Shutdown::Both);
    }
}

impl WebSocketReceiver {
    /// Waits for the next text message. Returns `None` for a Close frame. Binary messages are skipped.
    ///
    /// # Errors
    /// [`Error::WebSocket`] if the connection breaks or the server violates the protocol.
    pub fn receive(&mut self) -> Result<Option<String>, Error> {
        while let Some(message) = self.receive_any()? {
            if let WebSocketMessage::Text(text) = message {
                return Ok(Some(text));
            }
        }
        Ok(None)
    }

    /// As [`receive`](Self::receive), but also returns binary messages.
    pub fn receive_any(&mut self) -> Result<Option<WebSocketMessage>, Error> {
        loop {
            match self.0.read().map_err(failed)? {
                Message::Text(text) => return Ok(Some(WebSocketMessage::Text(text.as_str().to_owned()))),
                Message::Binary(bytes) => return Ok(Some(WebSocketMessage::Binary(bytes.into()))),
                Message::Close(_) => return Ok(None),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handshake_that_gets_no_response_times_out() {
        // The kernel accepts the connection, and nobody reads from it.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string().parse().unwrap();
        let error = HttpClient::new().websocket_within(Duration::from_millis(50), &address, "/").unwrap_err();
        assert!(matches!(error, Error::NoResponse { .. }), "{error:?}");
    }
}
