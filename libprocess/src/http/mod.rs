//! HTTP for processes: requests, responses, routes and streamed bodies.

pub(crate) mod drain;
pub(crate) mod encoding;
mod guard;
pub(crate) mod incoming;
mod observer;
mod outgoing;
pub(crate) mod response_stream;
mod types;
#[cfg(feature = "websocket")]
mod web_socket;

pub use actix_web::http::header::{self, HeaderMap, HeaderName, HeaderValue};
pub use actix_web::http::{Method, StatusCode};
pub(crate) use drain::{Clients, ServerHandle};
pub use guard::{FilterResponse, Guard, RequestInfo, ResponseFilter};
pub use incoming::IncomingBody;
pub use observer::{ObservedRequest, Observer};
pub use outgoing::Outgoing;
pub(crate) use response_stream::BodyReader;
pub use response_stream::{BodyWriter, WriteError};
pub(crate) use types::normalized;
pub use types::{Answer, Body, Principal, Realm, Request, Response, RouteOptions};
#[cfg(feature = "websocket")]
pub(crate) use web_socket::Accepted;
#[cfg(feature = "websocket")]
pub use web_socket::{SocketBody, SocketMessage, WebSocket};

/// The header with which a WebSocket says that it takes binary messages. Its value is their largest size, in bytes.
pub const BINARY_LIMIT_HEADER: &str = "Libprocess-Binary-Limit";
