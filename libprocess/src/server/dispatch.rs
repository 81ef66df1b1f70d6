//! Routes an HTTP request to its process and calls the handler.

use std::sync::Arc;

use actix_web::dev::{Payload, RequestHead};
use bytes::Bytes;

use super::Port;
use super::admitted::AdmittedRequest;
use super::connection::State;
use super::connection::request_body::{drain, too_large, whole_body};
use super::framing::Framing;
use super::observation::Observation;
use crate::access::Denied;
use crate::actor::event::Event;
use crate::actor::node::NodeInner;
use crate::actor::routes::Route;
use crate::actor::upid::{Id, Upid};
use crate::base::panic::catch_panic;
use crate::future::{Future, Promise};
use crate::http::encoding::{percent_decoded, query};
use crate::http::incoming::incoming;
use crate::http::{Answer, HeaderMap, Method, Request, RequestInfo, Response, StatusCode, header};
use crate::transport;

/// Built-in processes that a delegate's route of the same name overrides.
const REPLACEABLE: [&str; 4] = ["health", "version", "metrics", "logging"];

/// The process and the route for a path.
struct Target {
    upid: Upid,
    name: String,
    route: Route,
    /// The path for the handler. It begins with the delegate's id if the request's path named no process.
    path: String,
    rest: Vec<String>,
}

impl Target {
    /// Returns the route's canonical path, prefixed with the process ID, however the client spelled it.
    fn endpoint(&self) -> String {
        format!("/{}/{}", self.upid.id(), self.name).trim_end_matches('/').to_owned()
    }
}

/// Resolves a percent-encoded path to a process and route.
fn target(node: &NodeInner, raw: &str) -> Option<Target> {
    let rest = raw.trim_start_matches('/');
    let (first, below) = rest.split_once('/').unwrap_or((rest, ""));
    let id = percent_decoded(first, true);
    let delegate = || node.delegate().and_then(|id| node.find(id));
    if let Some(upid) = node.find(&id) {
        // The delegate's routes override some built-in processes, except for their subpaths such as
        // `/metrics/snapshot`.
        let yields = REPLACEABLE.contains(&&*id)
            && node.find_route(&upid, below).is_none_or(|(name, _)| name.is_empty());
        if yields && let Some(target) = delegate().and_then(|upid| below_process(node, upid, raw, true)) {
            return Some(target);
        }
        return below_process(node, upid, below, false).map(|target| Target { path: decoded(raw), ..target });
    }
    below_process(node, delegate()?, raw, true)
}

/// Like [`target`], but waits until the process has been initialized, because it adds its routes then.
async fn find(node: &NodeInner, raw: &str) -> Result<Target, Response> {
    if let Some(target) = target(node, raw) {
        return Ok(target);
    }
    let first = raw.trim_start_matches('/').split('/').next().unwrap_or_default();
    let named = node.find(&percent_decoded(first, true));
    let delegate = node.delegate().map(|id| node.find(id));
    let owners = [&named, delegate.as_ref().unwrap_or(&None)];
    for upid in owners.into_iter().flatten() {
        is_running(upid).await;
    }
    if let Some(target) = target(node, raw) {
        return Ok(target);
    }
    // Only a process that ran before and after the lookup is known to lack the route. A delegate may be starting, or being replaced.
    let is_certain = match (named, delegate) {
        (_, None) => true,
        (Some(owner), _) | (None, Some(Some(owner))) => is_running(&owner).await,
        (None, Some(None)) => false,
    };
    Err(Response::new(if is_certain { StatusCode::NOT_FOUND } else { StatusCode::SERVICE_UNAVAILABLE }))
}

/// Waits until a local process has been initialized. Returns false if it exits first.
async fn is_running(upid: &Upid) -> bool {
    let (promise, served) = Promise::new();
    upid.post(Event::Continuation(Box::new(move |_, _| promise.set(()))));
    served.await.is_ok()
}

/// Resolves the subpath `below` to a route of the process `upid`.
fn below_process(node: &NodeInner, upid: Upid, below: &str, prefix: bool) -> Option<Target> {
    let below = below.trim_matches('/');
    // Legacy Mesos tools request `/state.json` and `/stats.json`. The guard sees the resolved route.
    let is_route = |path: &str| node.find_route(&upid, path).is_some_and(|(name, _)| name == path);
    let below = match below.strip_suffix(".json").filter(|plain| !plain.is_empty() && !is_route(below)) {
        Some(plain) if is_route(plain) => plain,
        Some("stats") if node.delegate().is_some_and(|id| id == upid.id()) => {
            return below_process(node, node.find("metrics")?, "snapshot", true);
        }
        _ => below,
    };
    let (name, route) = node.find_route(&upid, below)?;
    let rest = below[name.len()..].split('/').filter(|part| !part.is_empty());
    let rest = rest.map(|part| percent_decoded(part, false).into_owned()).collect();
    let path = match (prefix, below) {
        (false, _) => String::new(),
        (true, "") => format!("/{}", upid.id()),
        (true, _) => format!("/{}/{}", upid.id(), decoded(below)),
    };
    Some(Target { upid, name, route, path, rest })
}

fn decoded(path: &str) -> String {
    percent_decoded(path, false).into_owned()
}

/// Serves one request.
pub(crate) async fn answer(
    node: Arc<NodeInner>,
    port: Port,
    state: &State,
    head: &mut RequestHead,
    mut payload: Payload,
) -> Response {
    let length = head.headers.get(header::CONTENT_LENGTH);
    let length = length.and_then(|length| length.to_str().ok()?.trim().parse::<u64>().ok());
    let framing = match length {
        _ if head.headers.contains_key(header::TRANSFER_ENCODING) => Framing::CHUNKED,
        Some(length @ 1..) => Framing::Length(length),
        _ => Framing::Done,
    };
    state.begin(framing);
    let mut observation = Observation::begin(node.observer(), head, state.certificate.as_deref());
    let answered = answer_with_body(node, port, state, head, &mut payload, length, &mut observation).await;
    let (Ok(response) | Err(response)) = &answered;
    let recorded = observation.end(Some(response));
    let response = match answered {
        Ok(response) => response,
        Err(response) => {
            drain(state, &mut payload, length).await;
            response
        }
    };
    state.body_done();
    if let Some(recorded) = recorded {
        let _ = recorded.await;
    }
    #[cfg(feature = "websocket")]
    if let crate::http::Body::Socket(socket) = response.body {
        state.upgrade_to_websocket();
        return Response { body: crate::http::Body::Stream(socket.start(payload)), ..response };
    }
    response
}

async fn answer_with_body(
    node: Arc<NodeInner>,
    port: Port,
    state: &State,
    head: &mut RequestHead,
    payload: &mut Payload,
    length: Option<u64>,
    observation: &mut Observation,
) -> Result<Response, Response> {
    let raw = head.uri.path();
    let access = node.access();
    access.check_origin(&head.headers).map_err(|denied| access.refuse(&denied))?;
    check_path(raw)?;
    if port == Port::Node && transport::is_wire_message(&head.method, &head.headers) {
        transport::admit_wire_sender(&node, &head.headers, state.client_ip, &state.trust)?;
        let (ip, is_plain) = (state.client_ip, state.is_plain);
        let sender = transport::wire_sender(&node, &head.headers, head.peer_addr, ip, is_plain).await?;
        let body = whole_body(state, head, payload, length, crate::message::MAX_BYTES).await?;
        let path = decoded(head.uri.path());
        let response = transport::deliver_wire_message(&node, &sender, &path, &body, &state.unhandled);
        state.body_done();
        // Dropped, because a waiting connection must not keep its node alive.
        drop((node, body));
        // Delay the response for backpressure: the client's next request is read only after it.
        state.unhandled.wait_for_room().await;
        state.unhandled.wait_for_inspection().await;
        return Ok(response);
    }
    if !state.join(node.http_clients()) {
        let refusal = Response::text(StatusCode::SERVICE_UNAVAILABLE, "This node is shutting down.");
        return Err(refusal.header("Connection", "close"));
    }
    node.requests_resumed().await;
    let target = find(&node, raw).await.and_then(|target| match port {
        Port::Routes if Id::from(target.upid.id()).checked().is_err() => {
            Err(Response::new(StatusCode::NOT_FOUND))
        }
        _ => Ok(target),
    });
    let peer = match &target {
        Ok(target) if target.route.options.self_authenticating => access.check_sender(&state.trust, || false),
        _ => state.trust.clone(),
    };
    // With TLS, a browser has already checked the name against the certificate.
    let trust = peer.and_then(|()| if state.is_plain { access.check_host(&head.headers) } else { Ok(()) });
    let untrusted = trust.err().map(|denied| access.explain(&denied));
    let target = match (target, &untrusted) {
        (Err(_), Some(why)) if node.guard().is_none() => return Err(crate::access::refusal(why)),
        (target, _) => target?,
    };
    let info = RequestInfo {
        realm: target.route.options.realm,
        is_authorized_by_route: target.route.authorizes_requests,
        method: &head.method,
        path: &target.endpoint(),
        headers: &head.headers,
        peer: head.peer_addr,
        now: node.environment().now(),
        wall_time: node.environment().wall_time(),
        certificate: state.certificate.as_deref(),
        untrusted: untrusted.as_deref(),
        recheck: false,
    };
    observation.update(|it| it.route = Some(info.path.to_owned()));
    let principal = node.identify(&info)?;
    observation.update(|it| it.principal.clone_from(&principal));
    let filter = node.response_filter(&info, principal.as_ref());
    state.admitted.replace(principal.clone().map(|principal| AdmittedRequest::new(&node, &info, principal)));
    check_method(&target.route, &head.method)?;
    if !access.jsonp && head.uri.query().is_some_and(|it| query(it).contains_key("jsonp")) {
        return Err(access.refuse(&Denied::Jsonp));
    }
    let content_type = head.headers.get(header::CONTENT_TYPE).map(|it| it.as_bytes());
    let is_streamed = target.route.options.streamed.is_some_and(|it| content_type == Some(it.as_bytes()));
    if is_streamed && !head.headers.contains_key(header::CONTENT_ENCODING) {
        // A streaming body has no timeout.
        state.body_done();
        let (body, asked) = incoming();
        let request = Request {
            incoming: Some(body),
            peer_uid: state.peer_uid,
            principal,
            ..request(head, target.path, target.rest, Bytes::new())
        };
        let mut response = std::pin::pin!(call(target.upid, target.name, target.route, request));
        return Ok(filter(tokio::select! {
            response = &mut response => response,
            () = asked.forward(payload) => response.await,
        }));
    }
    let body = match length {
        None | Some(0) if !head.headers.contains_key(header::TRANSFER_ENCODING) => Bytes::new(),
        _ => whole_body(state, head, payload, length, target.route.options.max_body).await?,
    };
    observation.update(|it| it.body = body.clone());
    let request =
        Request { principal, peer_uid: state.peer_uid, ..request(head, target.path, target.rest, body) };
    Ok(filter(call(target.upid, target.name, target.route, request).await))
}

/// Serves a request that is fully buffered and has no connection.
pub(crate) async fn answer_in_memory(
    node: &NodeInner,
    method: Method,
    path_and_query: &str,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let (raw, query_string) = path_and_query.split_once('?').unwrap_or((path_and_query, ""));
    let answered = async {
        check_path(raw)?;
        let target = find(node, raw).await?;
        let info = RequestInfo {
            realm: target.route.options.realm,
            is_authorized_by_route: target.route.authorizes_requests,
            method: &method,
            path: &target.endpoint(),
            headers: &headers,
            peer: None,
            now: node.environment().now(),
            wall_time: node.environment().wall_time(),
            certificate: None,
            untrusted: None,
            recheck: false,
        };
        let principal = node.identify(&info)?;
        let filter = node.response_filter(&info, principal.as_ref());
        check_method(&target.route, &method)?;
        let Target { upid, name, route, path, rest } = target;
        check_size(body.len(), route.options.max_body)?;
        let method = if method == Method::HEAD { Method::GET } else { method };
        let (query_string, query) = (query_string.to_owned(), query(query_string));
        let request = Request {
            method,
            path,
            rest,
            query_string,
            query,
            headers,
            body,
            incoming: None,
            peer_uid: None,
            peer: None,
            principal,
        };
        Ok(filter(call(upid, name, route, request).await))
    };
    answered.await.unwrap_or_else(|response| response)
}

fn check_path(raw: &str) -> Result<(), Response> {
    if !raw.starts_with('/') {
        return Err(Response::text(StatusCode::BAD_REQUEST, "The path of a request has to start with `/`."));
    }
    if raw.contains("/..") || raw.contains('%') && decoded(raw).contains("/..") {
        return Err(Response::new(StatusCode::NOT_FOUND));
    }
    Ok(())
}

fn check_method(route: &Route, method: &Method) -> Result<(), Response> {
    let accepted = &route.options.methods;
    let get = *method == Method::HEAD && accepted.contains(&Method::GET);
    if accepted.is_empty() || get || accepted.contains(method) {
        return Ok(());
    }
    Err(Response::method_not_allowed(accepted, method))
}

fn check_size(size: usize, limit: usize) -> Result<(), Response> {
    if size <= limit { Ok(()) } else { Err(too_large(limit)) }
}

fn request(head: &mut RequestHead, path: String, rest: Vec<String>, body: Bytes) -> Request {
    let query_string = head.uri.query().unwrap_or_default().to_owned();
    Request {
        // A `HEAD` request is handled like `GET`. The connection omits the body.
        method: if head.method == Method::HEAD { Method::GET } else { head.method.clone() },
        path,
        rest,
        query: if query_string.is_empty() { Default::default() } else { query(&query_string) },
        query_string,
        headers: std::mem::take(&mut head.headers),
        body,
        incoming: None,
        peer_uid: None,
        peer: head.peer_addr,
        principal: None,
    }
}

/// Runs the route's handler, on the process or on this thread.
async fn call(upid: Upid, name: String, route: Route, request: Request) -> Response {
    let (is_delegated, upid) = (route.served_by.is_some(), route.served_by.unwrap_or(upid));
    let answer = match route.shared {
        Some(shared) => match catch_panic(|| shared(request)) {
            Ok(Answer::Now(response)) => return response,
            Ok(Answer::Later(future)) => future,
            Err(panic) => {
                tracing::error!(process = %upid, route = name, %panic, "a route panicked");
                return Response::new(StatusCode::INTERNAL_SERVER_ERROR);
            }
        },
        None => {
            let (promise, future): (_, Future<Response>) = Promise::new();
            let request = Box::new(request);
            upid.post(Event::Http { request, route: name.into(), answer: promise });
            future
        }
    };
    // The future is abandoned if the process exited or dropped the promise. A terminated process may be
    // replaced, hence 503.
    let status = || match upid.is_terminating() || upid.has_exited() && is_delegated {
        true => StatusCode::SERVICE_UNAVAILABLE,
        false => StatusCode::INTERNAL_SERVER_ERROR,
    };
    answer.await.unwrap_or_else(|_| Response::new(status()))
}
