//! Reads request bodies within the shared memory budget.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;

use actix_web::dev::{Payload, RequestHead};
use actix_web::error::PayloadError;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

use super::State;
use crate::http::{Response, StatusCode, header};
use crate::net::budget::{BODIES, Holder, STEP, Share, room_after};
#[cfg(feature = "gzip")]
use crate::server::gzip::{GunzipError, decompress_request};

/// Maximum bytes of an unneeded body to drain in order to keep the connection alive.
const MAX_DRAINED: usize = 256 << 10;

/// A large request body's share of the memory budget, held until the response is ready.
pub(crate) struct BodyMemory {
    share: Mutex<Share>,
    evicted: AtomicBool,
    reader: AtomicWaker,
}

impl BodyMemory {
    fn new() -> Arc<BodyMemory> {
        Arc::new(BodyMemory {
            share: Mutex::new(Share::of(&BODIES)),
            evicted: AtomicBool::new(false),
            reader: AtomicWaker::new(),
        })
    }

    /// Charges `bytes` to the budget. Fails if the body is or was evicted.
    fn hold(self: &Arc<Self>, bytes: usize) -> Result<(), BodyError> {
        if self.evicted.load(Ordering::Acquire) {
            return Err(BodyError::OverBudget);
        }
        let short = self.share.lock().set(bytes, || {
            let memory: Weak<BodyMemory> = Arc::downgrade(self);
            memory
        });
        if short {
            BODIES.make_room();
        }
        if self.evicted.load(Ordering::Acquire) { Err(BodyError::OverBudget) } else { Ok(()) }
    }

    /// Makes the complete body non-evictable before it is passed to a process.
    fn keep(&self, bytes: usize) -> Result<(), BodyError> {
        let mut share = self.share.lock();
        if self.evicted.load(Ordering::Acquire) {
            return Err(BodyError::OverBudget);
        }
        share.keep(bytes);
        Ok(())
    }
}

impl Holder for BodyMemory {
    fn evict(&self) {
        let mut share = self.share.lock();
        share.keep(0);
        self.evicted.store(true, Ordering::Release);
        drop(share);
        self.reader.wake();
    }
}

/// An error from reading a request body.
enum BodyError {
    TooLarge,
    OverBudget,
    Broken(PayloadError),
    #[cfg(feature = "gzip")]
    NotGzip,
}

impl BodyError {
    fn answer(self, limit: usize) -> Response {
        let (status, text) = match self {
            BodyError::TooLarge => return too_large(limit),
            BodyError::OverBudget => {
                let text = "This node has no memory left for the body of this request. Try again later.";
                (StatusCode::SERVICE_UNAVAILABLE, text.to_owned())
            }
            BodyError::Broken(error) => {
                (StatusCode::BAD_REQUEST, format!("The body of this request is broken: {error}."))
            }
            #[cfg(feature = "gzip")]
            BodyError::NotGzip => {
                (StatusCode::BAD_REQUEST, "The body of this request is not valid gzip data.".to_owned())
            }
        };
        Response::text(status, text)
    }
}

pub(crate) fn too_large(limit: usize) -> Response {
    let text = format!("The body of this request may have {limit} bytes at most.");
    Response::text(StatusCode::PAYLOAD_TOO_LARGE, text)
}

/// Reads and decompresses a body of at most `limit` bytes.
pub(crate) async fn whole_body(
    state: &State,
    head: &RequestHead,
    payload: &mut Payload,
    length: Option<u64>,
    limit: usize,
) -> Result<Bytes, Response> {
    let encoding = head.headers.get(header::CONTENT_ENCODING).map(|value| value.as_bytes().trim_ascii());
    let gzipped = match encoding {
        None | Some(b"" | b"identity") => false,
        Some(b"gzip" | b"x-gzip") if cfg!(feature = "gzip") => true,
        Some(_) => {
            let text = match cfg!(feature = "gzip") {
                true => "The only `Content-Encoding` understood is `gzip`.",
                false => {
                    "Send the body without `Content-Encoding`: this node was built without the `gzip` feature."
                }
            };
            return Err(Response::text(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
        }
    };
    if length.is_some_and(|length| length > limit as u64) {
        return Err(too_large(limit));
    }
    let body = read(state, payload, limit, gzipped).await;
    if matches!(body, Err(BodyError::OverBudget)) {
        // Does not wait for the rest, which may never come.
        *payload = Payload::None;
    }
    body.map_err(|why| why.answer(limit))
}

#[cfg_attr(not(feature = "gzip"), allow(unused_mut, unused_variables))]
async fn read(state: &State, payload: &mut Payload, limit: usize, gzipped: bool) -> Result<Bytes, BodyError> {
    let mut memory = None;
    let mut body = arriving(state, payload, limit, &mut memory).await?;
    #[cfg(feature = "gzip")]
    if gzipped && !body.is_empty() {
        body = decompress_request(body, limit).await.map_err(|error| match error {
            GunzipError::TooLarge => BodyError::TooLarge,
            GunzipError::Corrupt => BodyError::NotGzip,
        })?;
        count(&mut memory, body.len())?;
    }
    if let Some(memory) = &memory {
        memory.keep(body.len())?;
    }
    state.hold(memory);
    Ok(body)
}

/// Charges a body to the budget, unless it is small.
fn count(memory: &mut Option<Arc<BodyMemory>>, bytes: usize) -> Result<(), BodyError> {
    if memory.is_none() && bytes < STEP {
        return Ok(());
    }
    memory.get_or_insert_with(BodyMemory::new).hold(bytes)
}

async fn arriving(
    state: &State,
    payload: &mut Payload,
    limit: usize,
    memory: &mut Option<Arc<BodyMemory>>,
) -> Result<Bytes, BodyError> {
    let mut whole = Bytes::new();
    let mut joined = BytesMut::new();
    while let Some(chunk) = next(payload, memory.as_deref()).await? {
        state.body_progress(chunk.len());
        let size = whole.len() + joined.len() + chunk.len();
        if size > limit {
            return Err(BodyError::TooLarge);
        }
        count(memory, size)?;
        if joined.is_empty() && whole.is_empty() {
            // Common case: the body arrives in one chunk and is not copied.
            whole = chunk;
        } else {
            if joined.capacity() < size {
                joined.reserve(size - joined.len() + room_after(size));
            }
            joined.extend_from_slice(&std::mem::take(&mut whole));
            joined.extend_from_slice(&chunk);
        }
    }
    Ok(if joined.is_empty() { whole } else { joined.freeze() })
}

/// Returns the next chunk of a body. Fails if the body was evicted.
async fn next(payload: &mut Payload, memory: Option<&BodyMemory>) -> Result<Option<Bytes>, BodyError> {
    poll_fn(|cx| {
        if let Some(memory) = memory {
            memory.reader.register(cx.waker());
            if memory.evicted.load(Ordering::Acquire) {
                return Poll::Ready(Err(BodyError::OverBudget));
            }
        }
        payload.poll_next_unpin(cx).map(|chunk| chunk.transpose().map_err(BodyError::Broken))
    })
    .await
}

/// Reads and discards a short body, so that the connection can be reused.
pub(crate) async fn drain(state: &State, payload: &mut Payload, length: Option<u64>) {
    let mut left = MAX_DRAINED;
    if state.is_read() || length.is_some_and(|length| length > left as u64) {
        return;
    }
    while let Some(Ok(chunk)) = payload.next().await {
        state.body_progress(chunk.len());
        match left.checked_sub(chunk.len()) {
            Some(rest) => left = rest,
            None => return,
        }
    }
}
