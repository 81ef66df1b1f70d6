//! Requests to other nodes.

use bytes::Bytes;

use super::{HeaderMap, Method};

/// A request to another node, for [`DaemonContext::forward`](crate::daemon::DaemonContext::forward).
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The request method.
    pub method: Method,
    /// The percent-encoded path and query.
    pub path: String,
    /// The request headers, excluding hop-by-hop and body length headers.
    pub headers: HeaderMap,
    /// The request body.
    pub body: Bytes,
    /// Responses up to this many bytes are buffered as [`Body::Bytes`](super::Body::Bytes). Larger responses
    /// are streamed.
    pub whole_max: usize,
    /// If set, the request is sent only if the server's certificate has this name. Otherwise the response is a 502.
    pub server: Option<String>,
    /// Whether to share a connection with earlier and later requests. If a reused connection fails, the request is sent
    /// again, so it must be idempotent (RFC 9112, section 9.3.1). The default is false.
    pub keep_alive: bool,
}

/// Default for `whole_max`. Buffered responses can be compressed.
const DEFAULT_BUFFERED_MAX: usize = 256 << 10;

impl Outgoing {
    /// Creates a `GET` request with no headers or body, and a `whole_max` of 256 KiB.
    pub fn get(path: impl Into<String>) -> Outgoing {
        Outgoing {
            method: Method::GET,
            path: path.into(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            whole_max: DEFAULT_BUFFERED_MAX,
            server: None,
            keep_alive: false,
        }
    }
}
