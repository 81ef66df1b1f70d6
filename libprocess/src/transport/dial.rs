//! Opens connections to other nodes, with TLS if this node uses it.

use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;

use super::handshake::ConnectError;
use crate::net::{Address, is_alias};
use crate::tls::{Socket, TlsContext, explain};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn dial(to: Address, secure: Option<&TlsContext>) -> Result<Socket, ConnectError> {
    if is_alias(to) {
        return Err(ConnectError::Unreachable(std::io::ErrorKind::NotConnected.into()));
    }
    let stream = tcp(to).await?;
    let Some(secure) = secure else { return Ok(Socket::Plain(stream)) };
    match secure.connect(stream, to).await {
        Ok(Some(stream)) => Ok(stream),
        Ok(None) => Ok(Socket::Plain(tcp(to).await?)),
        Err(error) => Err(ConnectError::Insecure(explain(&error))),
    }
}

/// Opens a TCP connection.
async fn tcp(to: Address) -> Result<TcpStream, ConnectError> {
    let stream = match timeout(CONNECT_TIMEOUT, TcpStream::connect(to)).await {
        Ok(stream) => stream.map_err(ConnectError::Unreachable)?,
        Err(_) => return Err(ConnectError::Unreachable(std::io::ErrorKind::TimedOut.into())),
    };
    // Detect a TCP self-connect: if nothing listens on a local target port, the kernel may pick it as the
    // source port.
    if stream.local_addr().ok() == Some(to) {
        return Err(ConnectError::Unreachable(std::io::ErrorKind::ConnectionRefused.into()));
    }
    stream.set_nodelay(true).map_err(ConnectError::Unreachable)?;
    Ok(stream)
}
