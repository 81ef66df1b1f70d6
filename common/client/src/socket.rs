//! A blocking TCP connection with optional TLS.
//!
//! ureq's own TLS cannot take a `rustls::ClientConfig`, and `rustls::StreamOwned` cannot be read and written from two
//! threads, which a WebSocket session needs.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use libprocess::tls::explain;
use mesos_detector::HostPort;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

/// A handle to a connection. One clone may read while others write. Each `write` is complete and atomic.
#[derive(Clone, Debug)]
pub(crate) struct Socket(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    tcp: TcpStream,
    /// Never locked during a blocking call, so backpressure on writes cannot stall reads.
    tls: Option<Mutex<ClientConnection>>,
    write_lock: Mutex<()>,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Socket {
    /// `timeout` applies to each address of the host, and becomes the read and write timeout.
    pub(crate) fn connect(
        to: &HostPort,
        tls: Option<&Arc<ClientConfig>>,
        timeout: Duration,
    ) -> io::Result<Socket> {
        let tcp = connect_tcp(to, timeout)?;
        tcp.set_nodelay(true)?;
        tcp.set_read_timeout(Some(timeout))?;
        tcp.set_write_timeout(Some(timeout))?;
        let tls = tls.map(|config| handshake(&tcp, to.host(), config.clone())).transpose();
        let tls = tls.map_err(|error| io::Error::new(error.kind(), explain(&error)))?;
        Ok(Socket(Arc::new(Shared { tcp, tls: tls.map(Mutex::new), write_lock: Mutex::new(()) })))
    }

    pub(crate) fn set_timeouts(&self, read: Option<Duration>, write: Option<Duration>) -> io::Result<()> {
        self.tcp().set_read_timeout(read)?;
        self.tcp().set_write_timeout(write)
    }

    /// Returns whether the peer has neither closed the connection nor sent anything that is still unread.
    pub(crate) fn is_quiet(&self) -> bool {
        let peeked = self.tcp().set_nonblocking(true).and_then(|()| self.tcp().peek(&mut [0]));
        let is_blocking_again = self.tcp().set_nonblocking(false).is_ok();
        is_blocking_again && peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    /// For socket options and shutdown(2) only.
    pub(crate) fn tcp(&self) -> &TcpStream {
        &self.0.tcp
    }
}

fn connect_tcp(to: &HostPort, timeout: Duration) -> io::Result<TcpStream> {
    let mut failed = io::Error::other("the host name has no address");
    for address in to.resolve()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

fn handshake(mut tcp: &TcpStream, host: &str, config: Arc<ClientConfig>) -> io::Result<ClientConnection> {
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let mut tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
    tls.set_buffer_limit(None);
    while tls.is_handshaking() {
        // An expired SO_RCVTIMEO is reported as EAGAIN.
        tls.complete_io(&mut tcp).map_err(|error| {
            if error.kind() == ErrorKind::WouldBlock { ErrorKind::TimedOut.into() } else { error }
        })?;
    }
    Ok(tls)
}

impl Shared {
    fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut tcp = &self.tcp;
        let Some(tls) = &self.tls else { return tcp.read(buffer) };
        loop {
            let plaintext = lock(tls).reader().read(buffer);
            match plaintext {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // No close_notify. HTTP and WebSocket framing detect truncation.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                result => return result,
            }
            tcp.peek(&mut [0])?;
            let mut tls = lock(tls);
            tls.read_tls(&mut tcp)?;
            tls.process_new_packets().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(buffer) {
                // With a read timeout, SA_RESTART does not apply. See signal(7).
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}

impl Write for Socket {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let _guard = lock(&self.0.write_lock);
        let mut records = Vec::new();
        if let Some(tls) = &self.0.tls {
            let mut tls = lock(tls);
            tls.writer().write_all(data)?;
            while tls.wants_write() {
                tls.write_tls(&mut records)?;
            }
        }
        self.tcp().write_all(if self.0.tls.is_some() { &records } else { data })?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Sends close_notify if that is possible without blocking.
impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(tls) = &self.tls {
            let mut tls = lock(tls);
            tls.send_close_notify();
            let _ = self.tcp.set_nonblocking(true).and_then(|()| tls.write_tls(&mut &self.tcp));
        }
    }
}
