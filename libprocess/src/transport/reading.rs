//! Reads from links. An idle link has no buffer, because a node may have 100,000 of them.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::net::budget::room_after;

/// Buffer space for each read.
const READ: usize = 64 << 10;

thread_local! {
    /// The read buffer shared by all links on this thread that have no partial frame.
    static COMMON: RefCell<BytesMut> = RefCell::default();
}

/// The outcome of a read.
#[derive(Debug, PartialEq)]
pub(super) enum ReadOutcome {
    /// The peer has closed the connection.
    Eof,
    /// The read did not fill the buffer.
    Little,
    /// The read filled the buffer, so more data is probably pending.
    Much,
}

/// Waits for bytes, and appends them to `bytes`.
pub(super) async fn read_more(
    from: &mut (impl AsyncRead + Unpin),
    bytes: &mut BytesMut,
) -> io::Result<ReadOutcome> {
    if !bytes.is_empty() {
        return poll_fn(|cx| poll_into(from, bytes, cx)).await;
    }
    *bytes = BytesMut::new();
    poll_fn(|cx| {
        COMMON.with_borrow_mut(|common| {
            let found = ready!(poll_into(from, common, cx));
            *bytes = common.split();
            Poll::Ready(found)
        })
    })
    .await
}

fn poll_into(
    from: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    cx: &mut Context<'_>,
) -> Poll<io::Result<ReadOutcome>> {
    if buffer.capacity() - buffer.len() < READ / 4 {
        buffer.reserve(READ.max(room_after(buffer.len())));
    }
    let n = ready!(pin!(from.read_buf(buffer)).poll(cx))?;
    Poll::Ready(Ok(match n {
        0 => ReadOutcome::Eof,
        _ if buffer.len() == buffer.capacity() => ReadOutcome::Much,
        _ => ReadOutcome::Little,
    }))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    #[test]
    fn links_that_share_the_buffer_keep_their_own_bytes_and_none_while_they_wait() {
        let mut links = [(); 2].map(|()| (duplex(READ), BytesMut::new()));
        for (link, text) in [(0, "a"), (1, "x"), (0, "b"), (1, "y")] {
            let ((near, far), bytes) = &mut links[link];
            far.write_all(text.as_bytes()).now_or_never().unwrap().unwrap();
            assert_eq!(read_more(near, bytes).now_or_never().unwrap().unwrap(), ReadOutcome::Little);
        }
        assert_eq!([&links[0].1, &links[1].1], ["ab", "xy"]);
        let [((mut near, far), mut bytes), _] = links;
        bytes.clear();
        assert!(read_more(&mut near, &mut bytes).now_or_never().is_none());
        assert_eq!(bytes.capacity(), 0);
        drop(far);
        assert_eq!(read_more(&mut near, &mut bytes).now_or_never().unwrap().unwrap(), ReadOutcome::Eof);
    }
}
