//! Buffers the ciphertext that rustls reads.
//!
//! rustls asks for 4 KiB at a time, so a busy connection would spend more time in system calls than in decryption.
//! tokio's `BufReader` keeps its buffer while the connection is idle, and a node may have 100,000 connections.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The size of a buffered read.
const READ_BYTES: usize = 64 << 10;

/// A stream that reads in large chunks while data is pending, and has no buffer otherwise.
#[derive(Debug)]
pub(crate) struct ReadAhead<S> {
    stream: S,
    unread: BytesMut,
    /// Whether the last read was satisfied in full, so that more data is probably pending.
    is_busy: bool,
    /// Set when the CA that vouched for the peer is no longer trusted. All I/O then fails.
    pub(super) is_distrusted: Option<Arc<AtomicBool>>,
}

impl<S> ReadAhead<S> {
    pub(super) fn new(stream: S) -> ReadAhead<S> {
        ReadAhead { stream, unread: BytesMut::new(), is_busy: false, is_distrusted: None }
    }

    fn check_trust(&self) -> io::Result<()> {
        match &self.is_distrusted {
            Some(flag) if flag.load(Ordering::Relaxed) => {
                Err(io::Error::other("the peer's CA is no longer trusted"))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn get_ref(&self) -> &S {
        &self.stream
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.check_trust()?;
        if this.unread.is_empty() && this.is_busy {
            this.is_busy = false;
            let mut chunk = BytesMut::with_capacity(READ_BYTES);
            ready!(pin!(this.stream.read_buf(&mut chunk)).poll(cx))?;
            this.unread = chunk;
        } else if this.unread.is_empty() {
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
        }
        let length = this.unread.len().min(buf.remaining());
        buf.put_slice(&this.unread[..length]);
        this.unread.advance(length);
        if this.unread.is_empty() {
            this.unread = BytesMut::new();
        }
        this.is_busy = buf.remaining() == 0;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check_trust()?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_trust()?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    #[test]
    fn delivers_all_bytes_in_order_and_frees_its_buffer_when_idle() {
        let sent: Vec<u8> = (0..3 * READ_BYTES + 7).map(|n| (n % 251) as u8).collect();
        let (near, mut far) = duplex(sent.len());
        far.write_all(&sent).now_or_never().unwrap().unwrap();
        let (mut near, mut received, mut piece) = (ReadAhead::new(near), Vec::new(), [0; 4096]);
        let mut has_buffered = false;
        while let Some(length) = near.read(&mut piece).now_or_never() {
            received.extend_from_slice(&piece[..length.unwrap()]);
            has_buffered |= !near.unread.is_empty();
        }
        assert!(has_buffered && received == sent);
        assert_eq!(near.unread.capacity(), 0);
        drop(far);
        assert_eq!(near.read(&mut piece).now_or_never().unwrap().unwrap(), 0);
    }
}
