//! HTTP requests, responses and routes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;

use super::{
    ArrivingBody, BodyReader, BodyWriter, HeaderMap, HeaderName, HeaderValue, Method, SocketBody, StatusCode,
};
use crate::future::Future;
use crate::quoted::quoted;

/// An HTTP request.
#[derive(Debug)]
pub struct Request {
    /// The method.
    pub method: Method,
    /// The whole path, decoded, without the query: `/master/state`.
    pub path: String,
    /// The decoded parts of the path below the route. For `/quota/a%2Fb`, the route `/quota` gets `["a/b"]`.
    pub rest: Vec<String>,
    /// The query string as received, without its `?`.
    pub query_string: String,
    /// The decoded query. If a name appears twice, its last value counts.
    pub query: BTreeMap<String, String>,
    /// The headers.
    pub headers: HeaderMap,
    /// The body, decompressed. Empty if it is `arriving`.
    pub body: Bytes,
    /// The body, if it is of the type in [`RouteOptions::streamed`].
    pub arriving: Option<ArrivingBody>,
    /// The client's address. `None` in a simulation.
    pub peer: Option<SocketAddr>,
    /// The authenticated client, if the route has a realm.
    pub principal: Option<Principal>,
}

/// An authenticated client: a name, or claims of a token, or both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Principal {
    /// The name of the account.
    pub name: Option<String>,
    /// The claims in the client's token.
    pub claims: BTreeMap<String, String>,
}

impl Request {
    /// The value of a header, if it exists and is ASCII text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The fields of a form in the body, decoded. If a name appears twice, its last value counts.
    pub fn form(&self) -> BTreeMap<String, String> {
        super::encoding::query(&String::from_utf8_lossy(&self.body))
    }

    /// A JSON response, or JSONP if the request has `?jsonp=function`. Such a request gets here only if the node
    /// [allows JSONP](crate::access::AccessPolicy::jsonp). An authenticated client gets a 403: any page can load a script, and
    /// the browser adds its user's credentials.
    pub fn json(&self, document: impl Into<Bytes>) -> Response {
        let Some(function) = self.query.get("jsonp") else { return Response::json(document) };
        if self.principal.is_some() {
            let why = "`jsonp` is not for accounts: any web page could read this in your name.";
            return Response::text(StatusCode::FORBIDDEN, why);
        }
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '$' | '.' | '[' | ']');
        if function.is_empty() || !function.chars().all(is_name) {
            // Any other text would run as a script in the client's browser.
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

/// What a response carries.
#[derive(Debug)]
pub enum Body {
    /// No body: `Content-Length: 0`.
    Empty,
    /// A complete body.
    Bytes(Bytes),
    /// A streamed body.
    Stream(BodyReader),
    /// The connection becomes a WebSocket.
    Socket(SocketBody),
}

/// A response.
#[derive(Debug)]
pub struct Response {
    /// The status.
    pub status: StatusCode,
    /// The headers, without those that describe the connection or the body's length.
    pub headers: HeaderMap,
    /// The body.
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

    /// A plain-text response. Its content type keeps browsers from showing text that quotes the request as a web
    /// page.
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

    /// `200 OK` with a streamed body.
    pub fn stream(content_type: &str) -> (Response, BodyWriter) {
        let (writer, reader) = BodyWriter::new();
        let mut response = Response::ok().header("Content-Type", content_type);
        response.body = Body::Stream(reader);
        (response, writer)
    }

    /// Adds a header. An invalid one is omitted, and logged as an error.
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

/// A response, now or later.
pub enum Answer {
    /// The response.
    Now(Response),
    /// A future response. If it is abandoned, the client gets a 500, or a 503 if the process was terminated.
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

/// A group of routes that share their authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Realm {
    /// Routes that only read.
    ReadOnly,
    /// Routes that change something.
    ReadWrite,
    /// Routes of one kind of client, such as `scheduler`.
    Of(&'static str),
}

impl Realm {
    /// Its name within a node.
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
    /// The largest body in bytes, after decompression; beyond it the client gets a 413.
    pub max_body: usize,
    /// The content type of bodies that the handler reads while they arrive. All others are complete when it is called.
    pub streamed: Option<&'static str>,
    /// The accepted methods; empty for all. `GET` includes `HEAD`.
    pub methods: Vec<Method>,
    /// Only for the route `/`: whether it also answers longer paths that no other route of the process matches.
    pub catch_all: bool,
    /// The realm that authenticates clients. A route without a realm is open to all.
    pub realm: Option<Realm>,
    /// Whether the handler authenticates its client. The route then serves every peer that may send messages to the node: see
    /// [`Senders`](crate::access::Senders).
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
    pub fn realm(self, realm: Realm) -> RouteOptions {
        RouteOptions { realm: Some(realm), ..self }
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

type Shared = Arc<dyn Fn(Request) -> Answer + Send + Sync>;

/// A route as its node knows it.
#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) options: RouteOptions,
    /// Set if the handler runs outside the process.
    pub(crate) shared: Option<Shared>,
}

/// A route's path as it is stored: without slashes at its ends.
pub(crate) fn normalized(path: &str) -> String {
    path.trim_matches('/').to_owned()
}
