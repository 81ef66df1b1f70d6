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
use ureq::http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use ureq::http::{HeaderMap, Request, Uri, Version};
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};
use ureq::{Agent, BodyReader};

use crate::Error;
use crate::pool::{Delivery, Pool};
use crate::socket::{Socket, lock};

/// Timeout for connecting, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Read timeout for updates and large documents. Masters respond only once the update is applied or the
/// document is complete.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const JSON: &str = "application/json";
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
    /// Clones share it.
    pub(crate) pool: Arc<Pool>,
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
        Ok(HttpClient { tls: Some(tls.http_client()?), verifies_server, pool: Arc::default(), ..self })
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

    /// Sends a JSON `body`, which may be empty. Returns the response whatever its status. Only `GET` is ever repeated. The
    /// read timeout is 5 s for `GET` and 60 s for other methods.
    ///
    /// # Errors
    /// [`Error::Connect`], and the errors of [`Connection::request`].
    pub fn send(&self, to: &HostPort, method: &str, path: &str, body: &str) -> Result<Response, Error> {
        if method == "GET" {
            return Ok(self.send_repeatable(to, method, path, JSON, body.as_bytes())?.into_lossy_text());
        }
        let connection = match self.take_idle(to, Delivery::AtMostOnce) {
            Some(connection) => connection,
            None => self.connect(to, TIMEOUT)?,
        };
        let timeouts = connection.socket.set_timeouts(Some(CHANGE_TIMEOUT), Some(TIMEOUT));
        timeouts.map_err(|error| Error::from_io(to, error))?;
        Ok(self.exchange(connection, method, path, JSON, body.as_bytes())?.into_lossy_text())
    }

    /// Sends a request that may arrive twice.
    pub(crate) fn send_repeatable(
        &self,
        to: &HostPort,
        method: &str,
        path: &str,
        media_type: &str,
        body: &[u8],
    ) -> Result<Response<Vec<u8>>, Error> {
        let timeout = if method == "GET" { TIMEOUT } else { CHANGE_TIMEOUT };
        self.on_any_connection(to, timeout, |connection| {
            self.exchange(connection, method, path, media_type, body)
        })
    }

    /// Calls `send` with an idle connection, and again with a new one if the server has closed that.
    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    fn on_any_connection<T>(
        &self,
        to: &HostPort,
        timeout: Duration,
        send: impl Fn(Connection) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let start = Instant::now();
        if let Some(connection) = self.take_idle(to, Delivery::Repeatable) {
            let timeouts = connection.socket.set_timeouts(Some(timeout), Some(timeout));
            timeouts.map_err(|error| Error::from_io(to, error))?;
            let response = send(connection);
            // A server that is not responding gets no second timeout.
            if response.is_ok() || start.elapsed() > TIMEOUT / 2 {
                return response;
            }
        }
        send(self.connect(to, timeout)?)
    }

    /// Sends a request, reads the whole response, and keeps the connection if it stays open.
    fn exchange(
        &self,
        mut connection: Connection,
        method: &str,
        path: &str,
        media_type: &str,
        body: &[u8],
    ) -> Result<Response<Vec<u8>>, Error> {
        let response = connection.request(method, path, &[("Content-Type", media_type), EXTENSIONS], body)?;
        let response = response.into_bytes_of_at_most(MAX_RESPONSE_BYTES)?;
        if matches!(response.status, 307 | 503) {
            self.pool.forget_leader(&connection.address);
        }
        if response.stays_open {
            self.pool.keep(connection);
        }
        Ok(response)
    }

    fn take_idle(&self, to: &HostPort, delivery: Delivery) -> Option<Connection> {
        self.pool.take(to, self.authorization.as_deref(), delivery)
    }

    /// Sends `GET path` and streams a body of any length. The head must arrive within 60 s; the body has no timeout.
    ///
    /// # Errors
    /// [`Error::Api`] unless the status is 200, and the errors of [`send`](Self::send).
    pub fn open(&self, to: &HostPort, path: &str) -> Result<Body, Error> {
        let response = self.on_any_connection(to, CHANGE_TIMEOUT, |mut connection| {
            connection.request("GET", path, &[("Connection", "close")], b"")
        })?;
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
    pub(crate) socket: Socket,
    pub(crate) address: HostPort,
    pub(crate) authorization: Option<String>,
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
        let has_framing =
            [CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| head.headers.contains_key(name));
        let closes =
            head.headers.get(CONNECTION).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"));
        let stays_open = has_framing && head.version == Version::HTTP_11 && !closes;
        Ok(Response { status: head.status.as_u16(), headers: head.headers, stays_open, body })
    }
}

/// An HTTP response, with its body as text or as a [`Body`] stream.
#[derive(Debug)]
pub struct Response<B = String> {
    /// The status code.
    pub status: u16,
    pub(crate) headers: HeaderMap,
    /// Whether another request may follow on the connection. See RFC 9112, section 9.3.
    pub(crate) stays_open: bool,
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
        Ok(Response { status: self.status, headers: self.headers, stays_open: self.stays_open, body: bytes })
    }
}

impl Response<Vec<u8>> {
    pub(crate) fn into_lossy_text(self) -> Response {
        let body = String::from_utf8_lossy(&self.body).into_owned();
        Response { status: self.status, headers: self.headers, stays_open: self.stays_open, body }
    }
}

impl Response {
    pub(crate) fn into_bytes(self) -> Response<Vec<u8>> {
        Response {
            status: self.status,
            headers: self.headers,
            stays_open: self.stays_open,
            body: self.body.into_bytes(),
        }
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
