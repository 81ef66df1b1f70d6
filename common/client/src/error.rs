//! The errors of this crate.

use std::io;
use std::path::PathBuf;

use libprocess::tls::explain;
use mesos_api::error::{ErrorCode, with_causes};
use mesos_api::json::JsonError;
use mesos_detector::{FileError, HostPort, InvalidHostPort};

/// Why a request failed.
#[allow(missing_docs, reason = "the messages describe the fields")]
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Name resolution, the TCP connection or the TLS handshake failed. Nothing was sent.
    #[error("could not connect to {address}")]
    Connect { address: HostPort, source: io::Error },
    /// A timeout or I/O error after connecting. The request may have had an effect.
    #[error("{address} did not answer")]
    NoResponse { address: HostPort, source: io::Error },
    /// The peer closed the connection without a response, or sent a malformed one.
    #[error("the response from {address} is not HTTP")]
    NotHttp { address: HostPort },
    /// A TLS error after the handshake. With TLS 1.3, this is how a server rejects the client certificate.
    #[error("{}", explain(.0))]
    Tls(io::Error),
    /// The method, the path or a header is not valid HTTP.
    #[error("invalid HTTP request")]
    InvalidRequest(#[from] ureq::http::Error),
    /// The server responded with an error status. `message` is the trimmed body.
    #[error("{message}")]
    Api { status: u16, code: ErrorCode, message: String },
    /// The file that lists the masters is unreadable or invalid.
    #[error(transparent)]
    MastersFile(#[from] FileError),
    /// The file that lists the masters refers to another file.
    #[error("`{}` lists no masters", .0.display())]
    NestedMastersFile(PathBuf),
    /// The leader could not be read from ZooKeeper.
    #[error(transparent)]
    ZooKeeper(Box<dyn std::error::Error + Send + Sync>),
    /// No master is registered at this ZooKeeper URL.
    #[error("no master is registered at {url}")]
    NoLeaderInZooKeeper { url: String },
    /// No master responded. Holds one error for each master.
    #[error("no master answered: {}", .0.iter().map(|error| with_causes(error)).collect::<Vec<_>>().join("; "))]
    Unreachable(Vec<Error>),
    /// Masters respond, but none has accepted the request, so it is safe to retry.
    #[error("no leading master answers: {0}; `mesos admin masters` shows the state of each master")]
    NoLeader(NoLeader),
    /// The `Location` of a redirect is not `//host:port/path`.
    #[error("{address} redirects to `{location}`, which is not the URL of a master")]
    InvalidRedirect { address: HostPort, location: String },
    /// The `Location` of a redirect has an invalid authority.
    #[error(transparent)]
    InvalidRedirectAddress(#[from] InvalidHostPort),
    /// The leader does not serve `/views/`.
    #[error("{leader} does not serve /views; it may be an Apache Mesos master")]
    NoViews { leader: HostPort },
    /// The JSON body does not have the expected type.
    #[error("unexpected response from {path}")]
    Json { path: String, source: serde_json::Error },
    /// The body of an operator API response is not a valid `Response` message.
    #[error(transparent)]
    OperatorResponse(#[from] JsonError),
    /// A stream was closed or broke.
    #[error("lost the connection to {address}")]
    StreamClosed { address: HostPort },
    /// The server did not upgrade the connection to a WebSocket.
    #[error("{address}: {message}")]
    UpgradeRefused { address: HostPort, code: ErrorCode, message: String },
    /// An open WebSocket failed.
    #[error(transparent)]
    WebSocket(Box<dyn std::error::Error + Send + Sync>),
}

/// Why a master could not pass a request to a leader.
#[allow(missing_docs, reason = "the messages describe the variants")]
#[derive(Debug, thiserror::Error)]
pub enum NoLeader {
    #[error("{0} has just lost leadership")]
    Deposed(HostPort),
    #[error("{0} reports no leader")]
    NotElected(HostPort),
    #[error("{0} is still recovering the registry")]
    Recovering(HostPort),
    #[error("{master} redirects to {leader}: {}", with_causes(&**.error))]
    LeaderUnreachable { master: HostPort, leader: HostPort, error: Box<Error> },
    #[error("{0} and others redirect to each other")]
    RedirectLoop(HostPort),
}

impl Error {
    /// The API error code, if a server responded with an error.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Error::Api { code, .. } | Error::UpgradeRefused { code, .. } => Some(*code),
            Error::NoViews { .. } => Some(ErrorCode::UnknownEndpoint),
            _ => None,
        }
    }

    /// Classifies an I/O error on an established connection.
    pub(crate) fn from_io(address: &HostPort, source: io::Error) -> Error {
        if source.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()) {
            return Error::Tls(source);
        }
        // A read timeout on a blocking socket is reported as EAGAIN. See SO_RCVTIMEO in socket(7).
        let source =
            if source.kind() == io::ErrorKind::WouldBlock { io::ErrorKind::TimedOut.into() } else { source };
        Error::NoResponse { address: address.clone(), source }
    }
}
