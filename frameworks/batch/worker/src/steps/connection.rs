//! Length-delimited frames over TLS. A frame is a line of JSON, followed by the bytes of stdio that it carries.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use mesos_batch_api::protocol::PublicKey;
use rustix::net::sockopt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};

/// Enough for the largest arguments and environment that execve(2) accepts by default.
pub(super) const FRAME_BYTES_MAX: usize = 16 << 20;
/// A peer counts as dead once its host has been silent for five minutes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
const KEEPALIVE_PROBES: u32 = 9;

pub(super) struct Connection {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
    pub(super) local_address: SocketAddr,
    /// The key that the peer has proven to have.
    pub(super) peer: PublicKey,
}

pub(super) struct Reader(FramedRead<ReadHalf<TlsStream<TcpStream>>, LengthDelimitedCodec>);

pub(super) struct Writer(FramedWrite<WriteHalf<TlsStream<TcpStream>>, LengthDelimitedCodec>);

impl Connection {
    pub(super) async fn connect(tls: &TlsConnector, endpoint: &str) -> io::Result<Connection> {
        let socket = configure(TcpStream::connect(endpoint).await?)?;
        let name = socket.peer_addr()?.ip().into();
        Connection::new(tls.connect(name, socket).await?.into())
    }

    pub(super) async fn accept(tls: TlsAcceptor, socket: TcpStream) -> io::Result<Connection> {
        Connection::new(tls.accept(configure(socket)?).await?.into())
    }

    fn new(stream: TlsStream<TcpStream>) -> io::Result<Connection> {
        let local_address = stream.get_ref().0.local_addr()?;
        let peer = stream.get_ref().1.peer_certificates().and_then(|it| super::tls::public_key(it.first()?));
        let peer = peer.ok_or(io::ErrorKind::PermissionDenied)?;
        let (read, write) = tokio::io::split(stream);
        let mut codec = LengthDelimitedCodec::builder();
        codec.max_frame_length(FRAME_BYTES_MAX);
        Ok(Connection {
            reader: Reader(codec.new_read(read)),
            writer: Writer(codec.new_write(write)),
            local_address,
            peer,
        })
    }
}

fn configure(socket: TcpStream) -> io::Result<TcpStream> {
    socket.set_nodelay(true)?;
    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(&socket, KEEPALIVE_PROBES)?;
    Ok(socket)
}

impl Reader {
    /// Cancel safe. The end of the connection is an error.
    pub(super) async fn receive<M: DeserializeOwned>(&mut self) -> io::Result<M> {
        Ok(self.receive_with_data().await?.0)
    }

    pub(super) async fn receive_with_data<M: DeserializeOwned>(&mut self) -> io::Result<(M, Bytes)> {
        let frame = match self.0.next().await {
            Some(Ok(frame)) => frame.freeze(),
            Some(Err(error)) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
            _ => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed")),
        };
        let end = frame.iter().position(|&byte| byte == b'\n').ok_or(io::ErrorKind::InvalidData)?;
        Ok((serde_json::from_slice(&frame[..end])?, frame.slice(end + 1..)))
    }

    /// Discards frames until the connection ends.
    pub(super) async fn closed(&mut self) {
        while let Some(Ok(_)) = self.0.next().await {}
    }
}

impl Writer {
    pub(super) async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.send_with_data(message, &[]).await
    }

    pub(super) async fn send_with_data(&mut self, message: &impl Serialize, data: &[u8]) -> io::Result<()> {
        let mut frame = serde_json::to_vec(message)?;
        frame.push(b'\n');
        frame.extend_from_slice(data);
        self.0.send(Bytes::from(frame)).await
    }
}
