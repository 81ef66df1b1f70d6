//! Carries HTTP requests from a proxy to the node of its actor, as messages.

use std::time::Duration;

use libprocess::http::{Body, HeaderMap, HeaderName, HeaderValue, Outgoing, Request, Response, StatusCode};
use libprocess::{Future, FutureError, Message, NodeRef};
use mesos_api::inspection::Inspection;
use mesos_driver::store::percent_encode;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

type Headers = Vec<(String, ByteBuf)>;

#[derive(Serialize, Deserialize, Message)]
#[message(reply = HttpReply)]
pub(crate) struct HttpCall {
    method: String,
    /// Percent-encoded, with the query.
    path: String,
    headers: Headers,
    body: ByteBuf,
}

#[derive(Serialize, Deserialize, Message)]
pub(crate) struct HttpReply {
    status: u16,
    headers: Headers,
    body: ByteBuf,
}

impl HttpCall {
    pub(crate) fn get(path: String) -> HttpCall {
        HttpCall { method: "GET".to_owned(), path, headers: Headers::new(), body: ByteBuf::new() }
    }

    /// The path names the actor, so the request cannot reach another process of its node.
    pub(crate) fn to_actor(name: &str, request: &Request) -> HttpCall {
        let segments = request.rest.iter().map(|segment| percent_encode(segment).replace('/', "%2F"));
        HttpCall {
            method: request.method.to_string(),
            path: format!("/{name}/{}?{}", Vec::from_iter(segments).join("/"), request.query_string),
            headers: encode(&request.headers),
            body: request.body.to_vec().into(),
        }
    }

    pub(crate) fn perform(self, node: &NodeRef) -> Future<HttpReply> {
        let (method, headers) = (self.method.parse().unwrap_or_default(), decode(self.headers));
        let request =
            Outgoing { method, headers, body: self.body.into_vec().into(), ..Outgoing::get(self.path) };
        node.request(request).map(HttpReply::of)
    }
}

impl HttpReply {
    fn of(response: Response) -> HttpReply {
        let body = match response.body {
            Body::Empty => Vec::new(),
            Body::Bytes(body) => body.into(),
            _ => {
                let why =
                    "An actor on the cluster cannot stream a response. Serve it from the program's node.";
                return HttpReply::of(Response::text(StatusCode::NOT_IMPLEMENTED, why));
            }
        };
        HttpReply { status: response.status.as_u16(), headers: encode(&response.headers), body: body.into() }
    }
}

pub(crate) fn response(reply: Result<HttpReply, FutureError>) -> Response {
    match reply {
        Ok(HttpReply { status, headers, body }) => {
            let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
            Response { headers: decode(headers), ..Response::new(status) }.body(body.into_vec())
        }
        Err(error @ FutureError::TimedOut(_)) => {
            Response::text(StatusCode::GATEWAY_TIMEOUT, error.to_string())
        }
        Err(error) => Response::text(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}

pub(crate) fn inspection(HttpReply { status, body, .. }: HttpReply) -> Inspection {
    let body = String::from_utf8_lossy(&body).into_owned();
    if status == StatusCode::OK { Inspection::Document(body) } else { Inspection::Failed(body) }
}

fn encode(headers: &HeaderMap) -> Headers {
    let mut encoded: Headers =
        headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().to_vec().into())).collect();
    // A simulation must not depend on the order of a hash map.
    encoded.sort_by(|one, other| one.0.cmp(&other.0));
    encoded
}

fn decode(headers: Headers) -> HeaderMap {
    let header = |(name, value): (String, ByteBuf)| {
        HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(&value).ok())
    };
    headers.into_iter().filter_map(header).collect()
}
