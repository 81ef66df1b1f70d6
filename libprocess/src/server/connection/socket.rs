//! A socket wrapper that feeds the HTTP parser one request at a time and enforces timeouts.
//!
//! actix-http times out a request's head, but neither its body nor a client that stops reading. For why it gets one
//! request at a time, see [`Framing`].

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::empty_host::EmptyHost;
use super::{NEVER, State, Ticker, WRITE_SECS};
use crate::access::Denied;
use crate::base::backoff::Backoff;
use crate::http::response_stream::Watch;
use crate::net::tcp_options::n_unacknowledged;
use crate::server::connection_limit::ConnectionPermit;
use crate::server::framing::Framing;
use crate::tls::Socket;

/// Maximum bytes of pipelined requests to buffer while a request is being served.
const READ_AHEAD: usize = 16 << 10;
/// Maximum bytes of empty lines to ignore before a request.
const EMPTY_LINE_BYTES_MAX: usize = 4 << 10;
/// The pauses between checks whether the last response has arrived. The kernel has no event for that.
const LINGER_BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_secs(1));
/// About a minute. Only a drain waits longer.
const LINGER_CHECKS_MAX: u32 = 64;

/// Keeps a socket open after its FIN, while a response is on its way. If the client sent anything to a closed socket, the reset
/// would discard the rest. See RFC 9112, section 9.6.
struct Linger {
    pause: Pin<Box<Sleep>>,
    n_checks: u32,
}

/// A client's socket, read one request at a time.
pub(crate) struct Connection {
    stream: Socket,
    state: Rc<State>,
    /// Bytes of the next request that were already read.
    ahead: BytesMut,
    at_end: bool,
    n_empty_line_bytes: usize,
    empty_host: EmptyHost,
    linger: Option<Linger>,
}

impl Connection {
    /// `ahead` are bytes of the first request that were already read.
    pub(crate) fn new(
        stream: Socket,
        ahead: BytesMut,
        trust: Result<(), Denied>,
        ticker: Rc<Ticker>,
        permit: ConnectionPermit,
    ) -> Connection {
        let state = State::new(&stream, trust, ticker, permit);
        Connection {
            stream,
            state,
            ahead,
            at_end: false,
            n_empty_line_bytes: 0,
            empty_host: EmptyHost::default(),
            linger: None,
        }
    }

    pub(crate) fn state(&self) -> &Rc<State> {
        &self.state
    }

    /// Resets the connection, so that the client does not mistake a partial response for a complete one.
    fn abort(&self, reason: &str) -> io::Error {
        tracing::debug!(peer = ?self.stream.tcp().peer_addr().ok(), reason, "connection cut off");
        // Discard the kernel's send buffer. See `SO_LINGER` in socket(7).
        let _ = self.stream.tcp().set_zero_linger();
        io::Error::new(io::ErrorKind::TimedOut, reason.to_owned())
    }

    fn check(&self) -> io::Result<()> {
        if self.state.aborted.get() {
            return Err(self.abort("the client took too long"));
        }
        if self.state.stream.borrow().as_ref().is_some_and(Watch::is_cut_off) {
            return Err(self.abort("the client does not read the response"));
        }
        Ok(())
    }

    /// Reads ahead while a request is being served, to detect a client disconnect.
    fn poll_ahead(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while !self.at_end && self.ahead.len() < READ_AHEAD {
            let mut bytes = [MaybeUninit::uninit(); 4096];
            let mut bytes = ReadBuf::uninit(&mut bytes);
            match Pin::new(&mut self.stream).poll_read(cx, &mut bytes) {
                Poll::Ready(read) => read?,
                Poll::Pending => break,
            }
            self.at_end = bytes.filled().is_empty();
            self.ahead.extend_from_slice(bytes.filled());
        }
        self.state.waiting.set(self.at_end || !self.ahead.is_empty());
        if self.state.stream.borrow().is_some() && (self.at_end || self.ahead.len() >= READ_AHEAD) {
            // A half-close also aborts the stream, because a later disconnect could not be detected.
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the client has left the stream"));
        }
        Ok(())
    }
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.check()?;
        {
            let mut waker = this.state.waker.borrow_mut();
            if !waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                *waker = Some(cx.waker().clone());
            }
        }
        let mut framing = this.state.framing.get();
        if framing == Framing::Done {
            if this.state.serving.get() {
                this.poll_ahead(cx)?;
                return Poll::Pending;
            }
            framing = Framing::START;
        }
        // After an EOF, unlike after an error, the HTTP library still writes the rest of the last response.
        if this.state.socket_ended() || this.state.is_closing() && !this.state.serving.get() {
            return Poll::Ready(Ok(()));
        }
        let start = buf.filled().len();
        if !this.ahead.is_empty() {
            let n = this.ahead.len().min(buf.remaining());
            buf.put_slice(&this.ahead[..n]);
            this.ahead.advance(n);
        } else if this.at_end {
            return Poll::Ready(Ok(()));
        } else {
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
        }
        let read = &buf.filled()[start..];
        if read.is_empty() {
            this.at_end = true;
            return Poll::Ready(Ok(()));
        }
        if let Some(left) = this.state.discard.get() {
            let Some(left) = left.checked_sub(read.len()) else {
                return Poll::Ready(Err(this.abort("the client keeps sending a refused request")));
            };
            this.state.discard.set(Some(left));
        }
        let in_head = matches!(framing, Framing::Head { .. });
        let taken = framing.take(read);
        match framing {
            // Set before the parser reads the head, so that no byte after the head is read too early.
            Framing::Done if in_head => {
                this.state.serving.set(true);
                this.n_empty_line_bytes = 0;
            }
            Framing::Done => this.state.body_complete(),
            Framing::START => {
                // Some clients send an empty line after a body. The parser would time it out as the start of a head.
                this.n_empty_line_bytes += taken;
                if this.n_empty_line_bytes > EMPTY_LINE_BYTES_MAX {
                    return Poll::Ready(Err(this.abort("the client keeps sending empty lines")));
                }
                buf.set_filled(start);
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            _ => {}
        }
        if taken < read.len() {
            if this.ahead.is_empty() {
                this.ahead.extend_from_slice(&read[taken..]);
            } else {
                let mut ahead = BytesMut::with_capacity(read.len() - taken + this.ahead.len());
                ahead.extend_from_slice(&read[taken..]);
                ahead.extend_from_slice(&this.ahead);
                this.ahead = ahead;
            }
            buf.set_filled(start + taken);
        }
        if in_head {
            this.empty_host.fill(&mut buf.filled_mut()[start..]);
        }
        this.state.waiting.set(!this.ahead.is_empty());
        this.state.framing.set(framing);
        Poll::Ready(Ok(()))
    }
}

impl Connection {
    /// Arms the write timeout when a write blocks, and clears it when a write completes.
    fn written<T>(&self, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        match &result {
            Poll::Pending if self.state.write_by.get() == NEVER => {
                self.state.write_by.set(self.state.in_secs(WRITE_SECS));
            }
            Poll::Ready(_) => self.state.write_by.set(NEVER),
            Poll::Pending => {}
        }
        result
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.state.aborted.get() {
            return Poll::Ready(Err(this.abort("the client took too long")));
        }
        let result = Pin::new(&mut this.stream).poll_write(cx, buf);
        this.written(result)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.state.aborted.get() {
            return Poll::Ready(Err(this.abort("the client took too long")));
        }
        // The TLS layer may hold data that the kernel has not accepted yet.
        let result = Pin::new(&mut this.stream).poll_flush(cx);
        this.written(result)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.state.aborted.get() {
            return Poll::Ready(Err(this.abort("the client took too long")));
        }
        if this.linger.is_none() {
            // Checked first, because an idle client that has vanished never acknowledges the `close_notify` of TLS.
            let is_delivered = n_unacknowledged(this.stream.tcp().as_raw_fd()) == 0;
            let result = Pin::new(&mut this.stream).poll_shutdown(cx);
            ready!(this.written(result))?;
            this.linger = (!is_delivered)
                .then(|| Linger { pause: Box::pin(sleep(LINGER_BACKOFF.delay())), n_checks: 0 });
        }
        while let Some(Linger { pause, n_checks }) = &mut this.linger
            && (*n_checks < LINGER_CHECKS_MAX || this.state.is_closing())
            && n_unacknowledged(this.stream.tcp().as_raw_fd()) > 1
        {
            ready!(pause.as_mut().poll(cx));
            *n_checks += 1;
            pause.set(sleep(LINGER_BACKOFF.after(*n_checks).delay()));
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::server::connection::{BODY_RATE, BODY_SECS};
    use crate::server::connection_limit::ConnectionLimit;

    async fn pair() -> (TcpStream, Connection, Rc<Ticker>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let ticker = Rc::new(Ticker::default());
        let permit = ConnectionLimit::of(1).admit().unwrap();
        let stream = Socket::Plain(listener.accept().await.unwrap().0);
        let connection = Connection::new(stream, BytesMut::new(), Ok(()), ticker.clone(), permit);
        (client, connection, ticker)
    }

    /// Polls one read. Returns `None` if it would block.
    async fn read(connection: &mut Connection) -> Option<io::Result<Vec<u8>>> {
        let mut bytes = vec![0; 65536];
        let mut buf = ReadBuf::new(&mut bytes);
        poll_fn(|cx| {
            Poll::Ready(match Pin::new(&mut *connection).poll_read(cx, &mut buf) {
                Poll::Ready(result) => Some(result.map(|()| buf.filled().to_vec())),
                Poll::Pending => None,
            })
        })
        .await
    }

    async fn read_some(connection: &mut Connection) -> Vec<u8> {
        loop {
            if let Some(bytes) = read(connection).await {
                return bytes.unwrap();
            }
            tokio::task::yield_now().await;
        }
    }

    const AN_HOUR: u32 = 3600;

    #[actix_rt::test]
    async fn slow_handler_or_idle_client_does_not_time_out() {
        let (mut client, mut connection, ticker) = pair().await;
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        read_some(&mut connection).await;
        let state = connection.state().clone();
        let wait = || (0..AN_HOUR).for_each(|_| ticker.tick());
        state.begin(Framing::Done);
        wait();
        assert!(read(&mut connection).await.is_none());
        state.finish(false);
        assert!(read(&mut connection).await.is_none());
        wait();
        assert!(read(&mut connection).await.is_none());
        // The same holds for a request with a body.
        client.write_all(b"POST / HTTP/1.1\r\n\r\n").await.unwrap();
        read_some(&mut connection).await;
        state.begin(Framing::Length(3));
        client.write_all(b"abc").await.unwrap();
        read_some(&mut connection).await;
        state.body_progress(3);
        wait();
        assert!(read(&mut connection).await.is_none());
        state.body_done();
        state.finish(false);
        wait();
        assert!(read(&mut connection).await.is_none());
    }

    #[actix_rt::test]
    async fn empty_lines_before_a_request_are_dropped_up_to_a_limit() {
        let (mut client, mut connection, _ticker) = pair().await;
        client.write_all(b"\r\n").await.unwrap();
        while connection.n_empty_line_bytes < 2 {
            assert!(read(&mut connection).await.is_none());
            tokio::task::yield_now().await;
        }
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        assert_eq!(read_some(&mut connection).await, b"GET / HTTP/1.1\r\n\r\n");
        connection.state().begin(Framing::Done);
        connection.state().finish(false);
        client.write_all(&[b'\n'; EMPTY_LINE_BYTES_MAX + 1]).await.unwrap();
        let error = connection.read(&mut [0; 1024]).await.unwrap_err();
        assert!(error.to_string().contains("empty lines"), "{error}");
    }

    #[actix_rt::test]
    async fn a_long_last_response_does_not_time_out() {
        let (_client, mut connection, ticker) = pair().await;
        connection.state().begin(Framing::Done);
        connection.state().finish(true);
        (0..AN_HOUR).for_each(|_| ticker.tick());
        connection.write_all(b"the rest").await.unwrap();
    }

    #[actix_rt::test]
    async fn body_below_minimum_rate_times_out() {
        let (mut client, mut connection, ticker) = pair().await;
        client.write_all(b"POST / HTTP/1.1\r\n\r\n").await.unwrap();
        read_some(&mut connection).await;
        let state = connection.state().clone();
        state.begin(Framing::Length(1 << 30));
        for _ in 0..10 * BODY_SECS {
            ticker.tick();
            state.body_progress(2 * BODY_RATE as usize);
        }
        assert!(read(&mut connection).await.is_none());
        state.begin(Framing::Length(1 << 30));
        for _ in 0..BODY_SECS {
            state.body_progress(1);
            ticker.tick();
        }
        assert!(read(&mut connection).await.unwrap().is_err());
    }

    #[actix_rt::test]
    async fn a_client_that_does_not_read_is_cut_off() {
        let (_client, mut connection, ticker) = pair().await;
        connection.state().begin(Framing::Done);
        let bytes = vec![0; 1 << 20];
        let mut n_pending = 0;
        // Block twice, since the kernel may have freed buffer space in between.
        while n_pending < 2 {
            let written =
                poll_fn(|cx| Poll::Ready(Pin::new(&mut connection).poll_write(cx, &bytes).is_pending()));
            n_pending = if written.await { n_pending + 1 } else { 0 };
            tokio::task::yield_now().await;
        }
        for _ in 0..WRITE_SECS {
            ticker.tick();
        }
        assert!(read(&mut connection).await.unwrap().is_err());
    }

    #[actix_rt::test]
    async fn the_next_request_is_read_when_the_first_is_answered() {
        let (mut client, mut connection, _ticker) = pair().await;
        client.write_all(b"GET /a HTTP/1.1\r\n\r\nGET /b HTTP/1.1\r\n\r\n").await.unwrap();
        let state = connection.state().clone();
        assert_eq!(read_some(&mut connection).await, b"GET /a HTTP/1.1\r\n\r\n");
        state.begin(Framing::Done);
        assert!(read(&mut connection).await.is_none());
        state.finish(false);
        assert_eq!(read_some(&mut connection).await, b"GET /b HTTP/1.1\r\n\r\n");
        state.finish(true);
        client.write_all(b"GET /c HTTP/1.1\r\n\r\n").await.unwrap();
        assert!(read(&mut connection).await.is_none(), "nothing is read after the last request");
    }
}
