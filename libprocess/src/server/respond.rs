//! Converts a process's response to an HTTP response, compressed or streamed.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use actix_web::HttpResponse;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::http::{ConnectionType, Version};
use bytes::Bytes;

use super::connection::State;
#[cfg(feature = "gzip")]
use super::gzip::{accepts_gzip, compress_response};
use crate::http::response_stream::CHUNK_SIZE;
use crate::http::{Body, BodyReader, HeaderMap, HeaderValue, Method, Response, StatusCode, header};

/// Bytes of one body to send before yielding to the arbiter's other tasks.
const BYTES_PER_YIELD: usize = 4 * CHUNK_SIZE;

/// The request properties that determine how the response is encoded.
pub(crate) struct ResponseForm {
    pub(crate) head_only: bool,
    #[cfg(feature = "gzip")]
    pub(crate) gzip: bool,
    pub(crate) keep_alive: bool,
    pub(crate) version: Version,
}

impl ResponseForm {
    pub(crate) fn of(head: &actix_web::dev::RequestHead) -> ResponseForm {
        ResponseForm {
            head_only: head.method == Method::HEAD,
            #[cfg(feature = "gzip")]
            gzip: head
                .headers
                .get(header::ACCEPT_ENCODING)
                .is_some_and(|it| it.to_str().is_ok_and(accepts_gzip)),
            keep_alive: head.connection_type() == ConnectionType::KeepAlive,
            version: head.version,
        }
    }
}

/// The default text for a response without a body.
fn default_text(status: StatusCode) -> Option<&'static str> {
    Some(match status {
        StatusCode::BAD_REQUEST => "400 Bad Request.",
        StatusCode::UNAUTHORIZED => "401 Unauthorized.",
        StatusCode::FORBIDDEN => "403 Forbidden.",
        StatusCode::NOT_FOUND => "404 Not Found.",
        StatusCode::CONFLICT => "409 Conflict.",
        StatusCode::INTERNAL_SERVER_ERROR => "500 Internal Server Error.",
        StatusCode::NOT_IMPLEMENTED => "501 Not Implemented.",
        StatusCode::SERVICE_UNAVAILABLE => "503 Service Unavailable.",
        _ => return None,
    })
}

/// Builds the HTTP response. After its body, the connection may read the next request.
pub(crate) async fn respond(state: &Rc<State>, response: Response, form: ResponseForm) -> HttpResponse {
    let Response { status, mut headers, body } = response;
    let close = !form.keep_alive
        || state.is_closing()
        || headers
            .get(header::CONNECTION)
            .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"));
    let body = match body {
        Body::Empty => match default_text(status) {
            None => Body::Empty,
            Some(text) => {
                let plain = HeaderValue::from_static("text/plain; charset=utf-8");
                headers.insert(header::CONTENT_TYPE, plain);
                Body::Bytes(text.into())
            }
        },
        body => body,
    };
    let mut unchunked = false;
    let length = headers.get(header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
    let size = length.map_or(BodySize::Stream, BodySize::Sized);
    let body = match body {
        Body::Empty => BoxBody::new(()),
        Body::Bytes(body) => {
            #[cfg(feature = "gzip")]
            let body = if form.gzip { compress_response(body, &mut headers).await } else { body };
            if body.len() > CHUNK_SIZE { BoxBody::new(YieldingBody::of(body)) } else { BoxBody::new(body) }
        }
        Body::Stream(_) if form.head_only => BoxBody::new(NoStream(size)),
        // `dispatch::answer` has replaced a WebSocket by its outgoing stream.
        #[cfg(feature = "websocket")]
        Body::Socket(_) => BoxBody::new(()),
        Body::Stream(reader) => {
            // HTTP/1.0 has no chunked encoding, so a body of unknown length is delimited by closing the
            // connection.
            unchunked = length.is_none() && form.version < Version::HTTP_11;
            state.stream(reader.watch());
            let last = close || unchunked;
            let mut response = HttpResponse::with_body(
                status,
                BoxBody::new(Streaming { reader, size, state: state.clone(), last }),
            );
            finish_head(&mut response, headers, last, unchunked);
            return response;
        }
    };
    state.finish(close);
    let mut response = HttpResponse::with_body(status, body);
    finish_head(&mut response, headers, close, unchunked);
    response
}

fn finish_head(response: &mut HttpResponse, headers: HeaderMap, close: bool, unchunked: bool) {
    let head = response.head_mut();
    head.headers = headers;
    // Apache's clients expect header names in this form.
    head.set_camel_case_headers(true);
    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        head.set_connection_type(ConnectionType::Upgrade);
    } else if close {
        head.set_connection_type(ConnectionType::Close);
    }
    if unchunked {
        head.no_chunking(true);
    }
}

/// The empty body of a response to `HEAD`, if `GET` would return a stream.
struct NoStream(BodySize);

impl MessageBody for NoStream {
    type Error = !;

    fn size(&self) -> BodySize {
        self.0
    }

    fn poll_next(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        Poll::Ready(None)
    }
}

/// A large body, sent in chunks. Otherwise the HTTP library would copy the whole body before writing the
/// first byte, and a fast client would monopolize the arbiter.
struct YieldingBody {
    rest: Bytes,
    /// Bytes left to send before yielding.
    turn: usize,
    /// The pending yield, which completes after the arbiter's other tasks have run.
    others: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl YieldingBody {
    fn of(body: Bytes) -> YieldingBody {
        YieldingBody { rest: body, turn: BYTES_PER_YIELD, others: None }
    }
}

impl MessageBody for YieldingBody {
    type Error = !;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.rest.len() as u64)
    }

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        let this = self.get_mut();
        if this.rest.is_empty() {
            return Poll::Ready(None);
        }
        if this.turn == 0 {
            let others = this.others.get_or_insert_with(|| Box::pin(tokio::task::yield_now()));
            ready!(others.as_mut().poll(cx));
            this.others = None;
            this.turn = BYTES_PER_YIELD;
        }
        let piece = this.rest.split_to(CHUNK_SIZE.min(this.rest.len()));
        this.turn = this.turn.saturating_sub(CHUNK_SIZE);
        Poll::Ready(Some(Ok(piece)))
    }
}

/// A body that is sent as it is written.
struct Streaming {
    reader: BodyReader,
    size: BodySize,
    state: Rc<State>,
    last: bool,
}

impl MessageBody for Streaming {
    type Error = !;

    fn size(&self) -> BodySize {
        self.size
    }

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        match self.reader.poll_chunk(cx) {
            Poll::Ready(Some(Ok(chunk))) => Poll::Ready(Some(Ok(chunk))),
            Poll::Ready(Some(Err(_))) => {
                // Abort the connection, because a normal end of stream would make the body look complete.
                self.state.abort();
                Poll::Pending
            }
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl Drop for Streaming {
    fn drop(&mut self) {
        self.state.finish(self.last);
    }
}
