//! HTTP for processes: requests, responses, routes and streamed bodies.

mod connection;
mod connection_limit;
mod dispatch;
mod drain;
mod encoding;
mod framing;
mod guard;
#[cfg(feature = "gzip")]
mod gzip;
mod incoming;
mod mount;
mod observer;
mod outgoing;
mod request_body;
mod respond;
mod response_stream;
mod server;
mod types;
#[cfg(feature = "websocket")]
mod web_socket;

pub use actix_web::http::header::{self, HeaderMap, HeaderName, HeaderValue};
pub use actix_web::http::{Method, StatusCode};
pub(crate) use dispatch::answer_in_memory;
pub(crate) use drain::Clients;
pub use guard::{FilterResponse, Guard, RequestInfo, ResponseFilter};
pub use incoming::IncomingBody;
pub use observer::{ObservedRequest, Observer};
pub use outgoing::Outgoing;
pub(crate) use response_stream::BodyReader;
pub use response_stream::{BodyWriter, WriteError};
pub(crate) use server::{Port, ServerHandle, serve};
pub use types::{Answer, Body, Principal, Realm, Request, Response, RouteOptions};
pub(crate) use types::{Route, normalized};
#[cfg(feature = "websocket")]
pub use web_socket::{SocketBody, WebSocket};

/// The decoders for [`crate::fuzzing`].
pub(crate) mod fuzzing {
    use super::framing::Framing;

    pub(crate) fn framing(stream: &[u8], size: usize) -> (usize, usize) {
        let taken = |mut framing: Framing| {
            let mut taken = 0;
            for piece in stream.chunks(size.max(1)) {
                let n = framing.take(piece);
                taken += n;
                if framing == Framing::Done {
                    break;
                }
                assert_eq!(n, piece.len(), "every byte before the end belongs to the request");
            }
            taken
        };
        (taken(Framing::START), taken(Framing::CHUNKED))
    }

    #[cfg(feature = "gzip")]
    pub(crate) fn decoding(input: &[u8], limit: usize) -> (usize, Option<usize>) {
        let values = super::encoding::query(&String::from_utf8_lossy(input)).len();
        (values, super::gzip::gunzip(input, limit).ok().map(|body| body.len()))
    }
}
