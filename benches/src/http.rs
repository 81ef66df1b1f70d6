//! Requests to daemons, on `mesos_client`. Any status but a success is an error.

use std::io::{self, Read};
use std::net::SocketAddr;

use mesos_api::error::with_causes;
use mesos_client::HttpClient;

use crate::TIMEOUT;

/// The content type that the master's mutating routes require.
pub const JSON: [(&str, &str); 1] = [("Content-Type", "application/json")];

/// A persistent HTTP connection.
pub struct Connection(mesos_client::Connection);

fn to_io(error: mesos_client::Error) -> io::Error {
    io::Error::other(with_causes(&error))
}

impl Connection {
    /// Connects to a node.
    pub fn open(to: SocketAddr) -> io::Result<Connection> {
        HttpClient::new().connect(&to.into(), TIMEOUT).map(Connection).map_err(to_io)
    }

    /// Sends a request, and replaces the contents of `response` with the response body.
    pub fn request(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
        response: &mut Vec<u8>,
    ) -> io::Result<()> {
        let mut received = self.0.request(method, path, headers, body).map_err(to_io)?;
        response.clear();
        received.body.read_to_end(response)?;
        match received.status {
            200..300 => Ok(()),
            status => Err(io::Error::other(format!(
                "`{method} {path}`: {status} {}",
                String::from_utf8_lossy(response)
            ))),
        }
    }

    /// Sends `GET path` and reads the response into `body`.
    pub fn get(&mut self, path: &str, body: &mut Vec<u8>) -> io::Result<()> {
        self.request("GET", path, &[], b"", body)
    }
}

/// Sends `GET path` on a new connection and parses the response as JSON.
///
/// # Errors
///
/// Fails on an I/O error, any status other than 200, or invalid JSON.
pub fn get_json(to: SocketAddr, path: &str) -> io::Result<serde_json::Value> {
    let mut body = Vec::new();
    Connection::open(to)?.get(path, &mut body)?;
    Ok(serde_json::from_slice(&body)?)
}

/// Sends a JSON request on a new connection.
///
/// # Errors
///
/// Fails on an I/O error or a non-2xx status.
pub fn request(to: SocketAddr, method: &str, path: &str, json: &serde_json::Value) -> io::Result<()> {
    Connection::open(to)?.request(method, path, &JSON, json.to_string().as_bytes(), &mut Vec::new())
}
