//! HTTP requests, responses and routes.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;

use super::{BodyReader, BodyWriter, HeaderMap, HeaderName, HeaderValue, IncomingBody, Method, StatusCode};
use crate::base::quoted::quoted;
use crate::future::Future;

/// An HTTP request.
#[derive(Debug)]
pub struct Request {
    /// The request method. `HEAD` is presented as `GET`.
    pub method: Method,
    /// The full percent-decoded path without the query, such as `/master/state`.
    pub path: String,
    /// The decoded path segments after the route. For `/quota/a%2Fb`, the route `/quota` gets `["a/b"]`.
    pub rest: Vec<String>,
    /// The query string as received, without its `?`.
    pub query_string: String,
    /// The decoded query parameters. For a repeated name, the last value wins.
    pub query: BTreeMap<String, String>,
    /// The request headers.
    pub headers: HeaderMap,
    /// The decompressed body. Empty if the body is streamed through `incoming`.
    pub body: Bytes,
    /// The streaming body, if its content type matches [`RouteOptions::streamed`].
    pub incoming: Option<IncomingBody>,
    /// The client's address. `None` in a simulation.
    pub peer: Option<SocketAddr>,
    /// The UID that owns the client's socket, according to the kernel. `None` unless the client is on this machine and in
    /// this network namespace. For a proxied request, this is the proxy's UID.
    pub peer_uid: Option<u32>,
    /// The authenticated client, if the route has a realm.
    pub principal: Option<Principal>,
}

/// An authenticated client, identified by a name, token claims, or both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Principal {
    /// The name of the account.
    pub name: Option<String>,
    /// The claims in the client's token.
    pub claims: BTreeMap<String, String>,
}

impl Request {
    /// Returns a header's value, if it is present and ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Decodes the body as `application/x-www-form-urlencoded`. For a repeated name, the last value wins.
    pub fn form(&self) -> BTreeMap<String, String> {
        super::encoding::query(&String::from_utf8_lossy(&self.body))
    }

    /// Builds a JSON response, or a JSONP response if the request has `?jsonp=function`.
    ///
    /// JSONP requests reach a handler only if the node [allows JSONP](crate::access::AccessPolicy::jsonp).
    /// They get a 403 if authenticated, because any page can load a script and the browser would attach the
    /// user's credentials. An invalid function name gets a 400.
    pub fn json(&self, document: impl Into<Bytes>) -> Response {
        let Some(function) = self.query.get("jsonp") else { return Response::json(document) };
        if self.principal.is_some() {
            let why = "`jsonp` is not allowed with authentication: any web page could read the response with your credentials.";
            return Response::text(StatusCode::FORBIDDEN, why);
        }
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '$' | '.' | '[' | ']');
        if function.is_empty() || !function.chars().all(is_name) {
            // Anything else would allow script injection.
            return Response::text(StatusCode::BAD_REQUEST, "`jsonp` has to be the name of a function.");
        }
        let document = document.into();
        let mut body = Vec::with_capacity(function.len() + document.len() + 2);
        body.extend_from_slice(function.as_bytes());
        body.push(b'(');
        body.extend_from_slice(&document);
        body.push(b')');
        Response::ok().header("Content-Type", "text/javascript").body(body)
    }
}

/// A response body.
#[derive(Debug)]
pub enum Body {
    /// No body: `Content-Length: 0`.
    Empty,
    /// A complete body.
    Bytes(Bytes),
    /// A streamed body.
    Stream(BodyReader),
    /// Upgrades the connection to a WebSocket.
    #[cfg(feature = "websocket")]
    Socket(super::SocketBody),
}

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: StatusCode,
    /// The response headers, excluding hop-by-hop and body length headers.
    pub headers: HeaderMap,
    /// The response body.
    pub body: Body,
}

impl Response {
    /// A response with this status and no body.
    pub fn new(status: StatusCode) -> Response {
        Response { status, headers: HeaderMap::new(), body: Body::Empty }
    }

    /// `200 OK`, without a body.
    pub fn ok() -> Response {
        Response::new(StatusCode::OK)
    }

    /// Creates a `text/plain` response. The explicit content type stops browsers from rendering echoed
    /// request data as HTML.
    pub fn text(status: StatusCode, text: impl Into<String>) -> Response {
        Response::new(status).header("Content-Type", "text/plain; charset=utf-8").body(text.into())
    }

    /// `405 Method Not Allowed` with the accepted methods.
    pub fn method_not_allowed(accepted: &[Method], received: &Method) -> Response {
        let names: Vec<&str> = accepted.iter().map(Method::as_str).collect();
        let (known, received) = (names.join("', '"), quoted(received));
        let text = format!("Expecting one of {{ '{known}' }}, but received '{received}'");
        Response::text(StatusCode::METHOD_NOT_ALLOWED, text).header("Allow", &names.join(", "))
    }

    /// `200 OK` with a JSON document.
    pub fn json(document: impl Into<Bytes>) -> Response {
        Response::ok().header("Content-Type", "application/json").body(document)
    }

    /// Creates a `200 OK` response with a streaming body, and the writer for that body. The body is chunked, unless the
    /// response gets a `Content-Length` header. End it with [`BodyWriter::finish`].
    pub fn stream(content_type: &str) -> (Response, BodyWriter) {
        let (writer, reader) = BodyWriter::new();
        let mut response = Response::ok().header("Content-Type", content_type);
        response.body = Body::Stream(reader);
        (response, writer)
    }

    /// Like [`stream`](Self::stream), for a subscription that has no natural end. Dropping the writer ends the body without an error,
    /// and so does a shutdown.
    pub fn event_stream(content_type: &str) -> (Response, BodyWriter) {
        let (response, writer) = Response::stream(content_type);
        writer.allow_end();
        (response, writer)
    }

    /// Sets a header, replacing any previous value. An invalid header is skipped and logged as an error.
    pub fn header(mut self, name: &str, value: &str) -> Response {
        match (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            (Ok(name), Ok(value)) => {
                self.headers.insert(name, value);
            }
            _ => tracing::error!(name, value, "invalid HTTP header omitted"),
        }
        self
    }

    /// Sets the body.
    pub fn body(mut self, body: impl Into<Bytes>) -> Response {
        let body = body.into();
        self.body = if body.is_empty() { Body::Empty } else { Body::Bytes(body) };
        self
    }
}

/// A route handler's result: an immediate or deferred response.
pub enum Answer {
    /// An immediate response.
    Now(Response),
    /// A deferred response. If the future is abandoned, the client gets a 500, or a 503 if the process was
    /// terminated.
    Later(Future<Response>),
}

impl From<Response> for Answer {
    fn from(response: Response) -> Answer {
        Answer::Now(response)
    }
}

impl From<Future<Response>> for Answer {
    fn from(future: Future<Response>) -> Answer {
        Answer::Later(future)
    }
}

/// An authentication realm: a group of routes with the same authentication settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Realm {
    /// Read-only routes.
    ReadOnly,
    /// Routes that modify state.
    ReadWrite,
    /// Routes of one kind of client, such as `scheduler`.
    Of(&'static str),
}

impl Realm {
    /// Returns the realm's name, such as `readonly`.
    pub fn name(self) -> &'static str {
        match self {
            Realm::ReadOnly => "readonly",
            Realm::ReadWrite => "readwrite",
            Realm::Of(name) => name,
        }
    }
}

/// What a route accepts, and how `/help` describes it.
#[derive(Clone, Debug)]
pub struct RouteOptions {
    /// Maximum body size in bytes, after decompression. Larger bodies get a 413. Defaults to 8 MiB.
    pub max_body: usize,
    /// The content type of request bodies that are streamed to the handler. All other bodies are fully
    /// buffered before it is called.
    pub streamed: Option<&'static str>,
    /// The accepted methods; empty for all. `GET` includes `HEAD`.
    pub methods: Vec<Method>,
    /// For the route `/` only: whether it also serves subpaths that no other route of the process matches.
    pub catch_all: bool,
    /// The authentication realm. A route without a realm is public. A route with a realm gets a 403 on a node without a
    /// [guard](super::Guard).
    pub realm: Option<Realm>,
    /// Whether the handler authenticates clients itself. The route then serves every peer that may send
    /// messages to the node. See [`Senders`](crate::access::Senders).
    pub self_authenticating: bool,
    /// One line for the index of `/help`.
    pub summary: String,
    /// The rest of the help text, in Markdown.
    pub description: String,
}

impl Default for RouteOptions {
    fn default() -> Self {
        RouteOptions {
            max_body: 8 << 20,
            streamed: None,
            methods: Vec::new(),
            catch_all: false,
            realm: None,
            self_authenticating: false,
            summary: String::new(),
            description: String::new(),
        }
    }
}

impl RouteOptions {
    /// Default options with this summary.
    pub fn help(summary: &str) -> RouteOptions {
        RouteOptions { summary: summary.to_owned(), ..RouteOptions::default() }
    }

    /// Sets the realm.
    pub fn realm(self, realm: impl Into<Realm>) -> RouteOptions {
        RouteOptions { realm: Some(realm.into()), ..self }
    }

    /// Sets [`streamed`](Self::streamed).
    pub fn streamed(self, content_type: &'static str) -> RouteOptions {
        RouteOptions { streamed: Some(content_type), ..self }
    }

    /// Accepts only this method.
    pub fn only(self, method: Method) -> RouteOptions {
        RouteOptions { methods: vec![method], ..self }
    }
}

/// Strips leading and trailing slashes from a route's path.
pub(crate) fn normalized(path: &str) -> String {
    path.trim_matches('/').to_owned()
}
