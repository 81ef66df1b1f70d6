//! Converts a process's response to an HTTP response, compressed or streamed.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use actix_web::HttpResponse;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::http::{ConnectionType, Version};
use bytes::Bytes;

use super::connection::State;
use super::encoding::{accepts_gzip, gzip};
use super::response_stream::PIECE;
use super::{Body, BodyReader, HeaderValue, Method, Response, SocketBody, StatusCode, header};

/// Bodies from this size on are compressed if the client accepts it.
const WORTH_COMPRESSING: usize = 1024;
/// Bodies up to this size are compressed on this thread.
const SMALL: usize = 32 << 10;
/// Bytes of one body that are sent before other tasks of the arbiter run.
const TURN: usize = 4 * PIECE;

/// The properties of a request that decide the form of its response.
pub(crate) struct ResponseForm {
    pub(crate) head_only: bool,
    pub(crate) gzip: bool,
    pub(crate) keep_alive: bool,
    pub(crate) version: Version,
}

impl ResponseForm {
    pub(crate) fn of(head: &actix_web::dev::RequestHead) -> ResponseForm {
        let accepted = head.headers.get(header::ACCEPT_ENCODING);
        ResponseForm {
            head_only: head.method == Method::HEAD,
            gzip: accepted.and_then(|accepted| accepted.to_str().ok()).is_some_and(accepts_gzip),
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
    let body = match body {
        Body::Empty => BoxBody::new(()),
        Body::Bytes(body) => {
            let compress = form.gzip
                && body.len() >= WORTH_COMPRESSING
                && !headers.contains_key(header::CONTENT_ENCODING);
            let packed = match compress {
                true if body.len() <= SMALL => gzip(&body),
                true => {
                    let body = body.clone();
                    tokio::task::spawn_blocking(move || gzip(&body)).await.ok().flatten()
                }
                false => None,
            };
            match packed {
                Some(packed) => {
                    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
                    BoxBody::new(Pieces::of(Bytes::from(packed)))
                }
                None if body.len() > PIECE => BoxBody::new(Pieces::of(body)),
                None => BoxBody::new(body),
            }
        }
        Body::Stream(_) | Body::Socket(_) if form.head_only => BoxBody::new(NoStream),
        Body::Stream(reader) | Body::Socket(SocketBody { reader, .. }) => {
            // HTTP/1.0 has no chunks. Only the end of the connection can end a body of unknown length.
            unchunked = form.version < Version::HTTP_11;
            state.stream(reader.watch());
            let last = close || unchunked;
            let mut response = HttpResponse::with_body(
                status,
                BoxBody::new(Streaming { reader, state: state.clone(), last }),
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

fn finish_head(response: &mut HttpResponse, headers: super::HeaderMap, close: bool, unchunked: bool) {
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
struct NoStream;

impl MessageBody for NoStream {
    type Error = std::convert::Infallible;

    fn size(&self) -> BodySize {
        BodySize::Stream
    }

    fn poll_next(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        Poll::Ready(None)
    }
}

/// A large body, sent in pieces. The HTTP library would copy a whole body before it writes the first byte, and a fast
/// client would occupy the arbiter until the last byte.
struct Pieces {
    rest: Bytes,
    /// Bytes that may still be sent in this turn.
    turn: usize,
    /// Set at the end of a turn. Completes after the arbiter's other tasks have run.
    others: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl Pieces {
    fn of(body: Bytes) -> Pieces {
        Pieces { rest: body, turn: TURN, others: None }
    }
}

impl MessageBody for Pieces {
    type Error = std::convert::Infallible;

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
            this.turn = TURN;
        }
        let piece = this.rest.split_to(PIECE.min(this.rest.len()));
        this.turn = this.turn.saturating_sub(PIECE);
        Poll::Ready(Some(Ok(piece)))
    }
}

/// A body that is sent as it is written.
struct Streaming {
    reader: BodyReader,
    state: Rc<State>,
    last: bool,
}

impl MessageBody for Streaming {
    type Error = std::convert::Infallible;

    fn size(&self) -> BodySize {
        BodySize::Stream
    }

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        match self.reader.poll_chunk(cx) {
            Poll::Ready(Some(Ok(chunk))) => Poll::Ready(Some(Ok(chunk))),
            Poll::Ready(Some(Err(_))) => {
                // Ends the connection instead of the body, because the client would take the body for complete.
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
