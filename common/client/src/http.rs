//! HTTP/1.1 requests to a single address, on ureq.

use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use libprocess::Tls;
use libprocess::tls::TlsError;
use mesos_api::error::ErrorCode;
use mesos_detector::HostPort;
use rustls::ClientConfig;
use ureq::config::{AutoHeaderValue, Config};
use ureq::http::{HeaderMap, Request, Uri};
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};
use ureq::{Agent, BodyReader};

use crate::Error;
use crate::socket::{Socket, lock};

/// Timeout for connecting, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Read timeout for updates and large documents. Masters respond only once the update is applied or the
/// document is complete.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long after a response its connection is reused. A firewall may silently drop a connection that is idle for long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_IDLE: usize = 8;
const JSON: (&str, &str) = ("Content-Type", "application/json");
/// Asks the services scheduler for the fields that Marathon lacks.
const EXTENSIONS: (&str, &str) = ("Mesos-Extensions", "1");
const MAX_RESPONSE_BYTES: u64 = 256 << 20;
/// Maximum size of a response's headers, and of an error body.
pub(crate) const MAX_HEAD_BYTES: u64 = 64 << 10;

/// TLS configuration and credentials for requests. Never follows redirects and never uses a proxy.
#[derive(Clone, Default)]
pub struct HttpClient {
    tls: Option<Arc<ClientConfig>>,
    verifies_server: bool,
    pub(crate) authorization: Option<String>,
    /// Connections of earlier `GET` requests, and when they became idle. Clones share them.
    idle: Arc<Mutex<Vec<(Connection, Instant)>>>,
}

/// Omits the credentials.
impl fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpClient").field("tls", &self.tls.is_some()).finish_non_exhaustive()
    }
}

impl HttpClient {
    /// Plain HTTP without credentials.
    pub fn new() -> HttpClient {
        HttpClient::default()
    }

    /// Uses TLS for every connection, with the client certificate and CA of `tls`.
    ///
    /// # Errors
    /// If a certificate or key file is unusable.
    pub fn with_tls(self, tls: &Tls) -> Result<HttpClient, TlsError> {
        let verifies_server = tls.verify || tls.require_client_certificate;
        Ok(HttpClient { tls: Some(tls.http_client()?), verifies_server, idle: Arc::default(), ..self })
    }

    /// Sends this `Authorization` header value, such as `Bearer …`, with every request.
    pub fn with_authorization(self, value: impl Into<String>) -> HttpClient {
        HttpClient { authorization: Some(value.into()), ..self }
    }

    /// The client for direct requests to agents. It keeps the credentials only if TLS verifies the server's certificate,
    /// because otherwise anyone may have registered an agent at that address.
    pub fn for_agents(&self) -> HttpClient {
        HttpClient {
            authorization: self.authorization.clone().filter(|_| self.verifies_server),
            ..self.clone()
        }
    }

    pub(crate) fn socket(&self, to: &HostPort) -> Result<Socket, Error> {
        Socket::connect(to, self.tls.as_ref(), TIMEOUT)
            .map_err(|source| Error::Connect { address: to.clone(), source })
    }

    /// Opens a keep-alive connection. `timeout` applies to each read and write, not to a whole response.
    ///
    /// # Errors
    /// [`Error::Connect`], at the latest after 5 s for each address of the host.
    pub fn connect(&self, to: &HostPort, timeout: Duration) -> Result<Connection, Error> {
        let socket = self.socket(to)?;
        socket.set_timeouts(Some(timeout), Some(timeout)).map_err(|error| Error::from_io(to, error))?;
        let config = Agent::config_builder()
            .proxy(None)
            .max_redirects(0)
            .http_status_as_error(false)
            .allow_non_standard_methods(true)
            .user_agent(AutoHeaderValue::None)
            .accept(AutoHeaderValue::None)
            .accept_encoding(AutoHeaderValue::None)
            .max_response_header_size(MAX_HEAD_BYTES as usize)
            .max_idle_age(Duration::from_secs(u32::MAX.into()))
            .build();
        let agent = Agent::with_parts(config, Connected(Mutex::new(Some(socket.clone()))), NoLookup);
        Ok(Connection { agent, socket, address: to.clone(), authorization: self.authorization.clone() })
    }

    /// Sends a JSON `body`, which may be empty. Only `GET` reuses connections. Returns the response whatever its status. The read
    /// timeout is 5 s for `GET` and 60 s for other methods.
    ///
    /// # Errors
    /// [`Error::Connect`], and the errors of [`Connection::request`].
    pub fn send(&self, to: &HostPort, method: &str, path: &str, body: &str) -> Result<Response, Error> {
        if method == "GET" {
            return self.get(to, path, body);
        }
        let mut connection = self.connect(to, TIMEOUT)?;
        let timeouts = connection.socket.set_timeouts(Some(CHANGE_TIMEOUT), Some(TIMEOUT));
        timeouts.map_err(|error| Error::from_io(to, error))?;
        connection
            .request(method, path, &[JSON, EXTENSIONS, ("Connection", "close")], body.as_bytes())?
            .into_text()
    }

    fn get(&self, to: &HostPort, path: &str, body: &str) -> Result<Response, Error> {
        Ok(self.send_repeatable(to, "GET", path, JSON.1, body.as_bytes())?.into_lossy_text())
    }

    /// Sends a request that may arrive twice, and so can use an idle connection. Repeats it on a new connection if the
    /// server has closed that one (RFC 9112, section 9.3.1).
    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    pub(crate) fn send_repeatable(
        &self,
        to: &HostPort,
        method: &str,
        path: &str,
        media_type: &str,
        body: &[u8],
    ) -> Result<Response<Vec<u8>>, Error> {
        let send = |mut connection: Connection| {
            let read_timeout = if method == "GET" { TIMEOUT } else { CHANGE_TIMEOUT };
            connection
                .socket
                .set_timeouts(Some(read_timeout), Some(read_timeout))
                .map_err(|error| Error::from_io(to, error))?;
            let response = connection.request(method, path, &[(JSON.0, media_type), EXTENSIONS], body)?;
            let response = response.into_bytes_of_at_most(MAX_RESPONSE_BYTES)?;
            let mut idle = lock(&self.idle);
            if idle.len() < MAX_IDLE {
                idle.push((connection, Instant::now()));
            }
            Ok(response)
        };
        let start = Instant::now();
        match self.take_idle(to).map(send) {
            // A server that is not responding gets no second timeout.
            Some(response) if response.is_ok() || start.elapsed() > TIMEOUT / 2 => response,
            _ => send(self.connect(to, TIMEOUT)?),
        }
    }

    fn take_idle(&self, to: &HostPort) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        idle.retain(|(_, since)| since.elapsed() < IDLE_TIMEOUT);
        let index =
            idle.iter().rposition(|(it, _)| it.address == *to && it.authorization == self.authorization)?;
        Some(idle.remove(index).0)
    }

    /// Sends `GET path` and streams a body of any length. The head must arrive within 60 s; the body has no timeout.
    ///
    /// # Errors
    /// [`Error::Api`] unless the status is 200, and the errors of [`send`](Self::send).
    pub fn open(&self, to: &HostPort, path: &str) -> Result<Body, Error> {
        let response =
            self.connect(to, CHANGE_TIMEOUT)?.request("GET", path, &[("Connection", "close")], b"")?;
        if response.status != 200 {
            return Err(response.read_bytes(MAX_HEAD_BYTES)?.into_lossy_text().into_error());
        }
        // A watched list sends nothing until it changes.
        response.body.set_read_timeout(None).map_err(|error| Error::from_io(to, error))?;
        Ok(response.body)
    }
}

/// One HTTP connection. It does not reconnect. Read each body to its end before the next request.
#[derive(Debug)]
pub struct Connection {
    agent: Agent,
    socket: Socket,
    address: HostPort,
    authorization: Option<String>,
}

impl Connection {
    /// Sends a request and waits for the response head. `path` may have a query. `headers` may override `Host`.
    ///
    /// # Errors
    /// [`Error::InvalidRequest`], [`Error::NoResponse`], [`Error::NotHttp`] or [`Error::Tls`].
    pub fn request(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response<Body>, Error> {
        let address = self.address.clone();
        // TLS is below ureq's transport, so the scheme is always `http`.
        let mut request = Request::builder().method(method).uri(format!("http://{address}{path}"));
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("Host")) {
            request = request.header("Host", address.to_string());
        }
        let authorization = self.authorization.as_deref().map(|value| ("Authorization", value));
        for (name, value) in headers.iter().copied().chain(authorization) {
            request = request.header(name, value);
        }
        let response = if body.is_empty() && !matches!(method, "POST" | "PUT" | "PATCH") {
            self.agent.run(request.body(())?)
        } else {
            self.agent.run(request.body(body)?)
        };
        let (head, body) = match response {
            Ok(response) => response.into_parts(),
            Err(ureq::Error::Io(error)) if error.kind() != ErrorKind::UnexpectedEof => {
                return Err(Error::from_io(&address, error));
            }
            Err(_) => return Err(Error::NotHttp { address }),
        };
        let body = Body { reader: BufReader::new(body.into_reader()), socket: self.socket.clone(), address };
        Ok(Response { status: head.status.as_u16(), headers: head.headers, body })
    }
}

/// An HTTP response, with its body as text or as a [`Body`] stream.
#[derive(Debug)]
pub struct Response<B = String> {
    /// The status code.
    pub status: u16,
    pub(crate) headers: HeaderMap,
    /// The body, without transfer encoding.
    pub body: B,
}

impl<B> Response<B> {
    /// The value of a header, if it is present and ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

impl Response<Body> {
    /// Reads up to 256 MiB of the body. Invalid UTF-8 is replaced.
    ///
    /// # Errors
    /// [`Error::NoResponse`] on a timeout or a truncated or longer body; [`Error::Tls`].
    pub fn into_text(self) -> Result<Response, Error> {
        self.into_text_of_at_most(MAX_RESPONSE_BYTES)
    }

    pub(crate) fn into_text_of_at_most(self, max_bytes: u64) -> Result<Response, Error> {
        Ok(self.into_bytes_of_at_most(max_bytes)?.into_lossy_text())
    }

    fn into_bytes_of_at_most(self, max_bytes: u64) -> Result<Response<Vec<u8>>, Error> {
        let address = self.body.address.clone();
        let response = self.read_bytes(max_bytes + 1)?;
        if response.body.len() as u64 > max_bytes {
            let error = std::io::Error::other(format!("the response is larger than {max_bytes} bytes"));
            return Err(Error::from_io(&address, error));
        }
        Ok(response)
    }

    fn read_bytes(mut self, max_bytes: u64) -> Result<Response<Vec<u8>>, Error> {
        let mut bytes = Vec::new();
        let read = self.body.by_ref().take(max_bytes).read_to_end(&mut bytes);
        read.map_err(|error| Error::from_io(&self.body.address, error))?;
        Ok(Response { status: self.status, headers: self.headers, body: bytes })
    }
}

impl Response<Vec<u8>> {
    pub(crate) fn into_lossy_text(self) -> Response {
        let body = String::from_utf8_lossy(&self.body).into_owned();
        Response { status: self.status, headers: self.headers, body }
    }
}

impl Response {
    pub(crate) fn into_bytes(self) -> Response<Vec<u8>> {
        Response { status: self.status, headers: self.headers, body: self.body.into_bytes() }
    }

    /// The error code from the `Mesos-Error-Code` header, or else from the status. `Unknown` for a success.
    pub fn code(&self) -> ErrorCode {
        ErrorCode::from_response(self.status, self.header(ErrorCode::HEADER), &self.body)
    }

    /// The body of a `200 OK` response.
    ///
    /// # Errors
    /// [`Error::Api`] for any other status.
    pub fn into_ok_body(self) -> Result<String, Error> {
        if self.status == 200 { Ok(self.body) } else { Err(self.into_error()) }
    }

    fn into_error(self) -> Error {
        Error::Api { status: self.status, code: self.code(), message: self.body.trim().to_owned() }
    }
}

/// A streamed response body. A read fails if the connection closes before the end of the body.
pub struct Body {
    reader: BufReader<BodyReader<'static>>,
    socket: Socket,
    address: HostPort,
}

impl Body {
    /// Sets the timeout for each read. `None` waits forever.
    ///
    /// # Errors
    /// If `timeout` is zero.
    pub fn set_read_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        self.socket.tcp().set_read_timeout(timeout)
    }
}

impl Read for Body {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reader.read(buffer)
    }
}

impl BufRead for Body {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.reader.fill_buf()
    }

    fn consume(&mut self, amount: usize) {
        self.reader.consume(amount);
    }
}

/// The socket is already connected, so ureq must not resolve the host again.
#[derive(Debug)]
struct NoLookup;

impl Resolver for NoLookup {
    fn resolve(&self, _: &Uri, _: &Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let mut addresses = self.empty();
        addresses.push(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        Ok(addresses)
    }
}

/// Hands a connected socket to ureq, once.
#[derive(Debug)]
struct Connected(Mutex<Option<Socket>>);

impl Connector for Connected {
    type Out = SocketTransport;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<SocketTransport>, ureq::Error> {
        let socket = lock(&self.0).take().ok_or(io::Error::from(ErrorKind::NotConnected))?;
        let buffers =
            LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(SocketTransport { socket, buffers, request: Vec::new() }))
    }
}

/// Timeouts are options of the socket, so ureq's deadlines are ignored.
#[derive(Debug)]
struct SocketTransport {
    socket: Socket,
    buffers: LazyBuffers,
    /// Head and body go out in one write: a server that rejects the head may close the connection before a second one.
    request: Vec<u8>,
}

impl Transport for SocketTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, _: NextTimeout) -> Result<(), ureq::Error> {
        self.request.extend_from_slice(&self.buffers.output()[..amount]);
        Ok(())
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, ureq::Error> {
        match self.socket.write_all(&std::mem::take(&mut self.request)) {
            // The server may have sent a response or a TLS alert before it closed the connection.
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {}
            written => written?,
        }
        let amount = self.socket.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        true
    }
}
