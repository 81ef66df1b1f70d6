//! Redirects to the leading master.

use std::net::SocketAddr;

use libprocess::http::{Request, Response, StatusCode};
use mesos_api::error::ErrorCode;
use mesos_api::v1::MasterInfo;
use mesos_http::json::Object;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The 503 response while no leader is known.
pub(crate) fn no_leader() -> Response {
    Response::text(StatusCode::SERVICE_UNAVAILABLE, "No leader elected")
        .header(ErrorCode::HEADER, &ErrorCode::NoLeader.name())
}

/// Why a master may not act as the leader now.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NotLeading {
    /// This other master leads.
    #[error("{} is the leading master", .0.hostname())]
    Standby(Box<MasterInfo>),
    /// It was elected, and is reading the registry.
    #[error("the master has not finished recovery")]
    Recovering,
    /// No leader is known, or this master's lease has expired.
    #[error("no leader is elected")]
    NoLeader,
}

impl NotLeading {
    /// Returns the response to a request for the leader: a redirect, or a 503.
    pub fn response(&self, request: &Request) -> Response {
        match self {
            NotLeading::Standby(leader) => {
                redirect(&format!("{}{}", authority(leader), path_and_query(request)))
            }
            NotLeading::Recovering => {
                Response::text(StatusCode::SERVICE_UNAVAILABLE, "Master has not finished recovery")
                    .header(ErrorCode::HEADER, &ErrorCode::Recovering.name())
            }
            NotLeading::NoLeader => no_leader(),
        }
    }
}

/// Writes the `leader_info` field in the format of Apache Mesos.
pub(crate) fn write_leader(object: &mut Object<'_>, info: &MasterInfo) {
    let mut leader = object.object("leader_info");
    leader.field("id", &info.id);
    leader.field("pid", info.pid());
    leader.serialize("port", &info.port);
    leader.field("hostname", info.hostname());
    leader.optional("domain", info.domain.as_ref());
    leader.end();
}

pub(crate) fn redirect(location: &str) -> Response {
    Response::new(StatusCode::TEMPORARY_REDIRECT).header("Location", location)
}

/// A scheme-relative URL, so that the client keeps using http or https.
pub(crate) fn authority(leader: &MasterInfo) -> String {
    let (hostname, port) = (leader.hostname(), leader.port);
    // A literal IPv6 address.
    if hostname.contains(':') { format!("//[{hostname}]:{port}") } else { format!("//{hostname}:{port}") }
}

/// The URL of the same request at another master.
pub(crate) fn url_at(address: SocketAddr, request: &Request) -> String {
    format!("//{address}{}", path_and_query(request))
}

/// The request's path and query, always with the `/master` prefix, which clients may omit.
fn path_and_query(request: &Request) -> String {
    let below = request.rest.join("/");
    let route = request.path.trim_end_matches('/');
    let mut out = match route.strip_suffix(&below) {
        Some(route) if !below.is_empty() => {
            format!("{}{}", utf8_percent_encode(route, PATH), encode_segments(&request.rest))
        }
        _ => utf8_percent_encode(&request.path, PATH).to_string(),
    };
    if !request.query_string.is_empty() {
        out.push('?');
        out.push_str(&request.query_string);
    }
    out
}

/// Joins decoded segments to a relative path.
pub(crate) fn encode_segments(segments: &[String]) -> String {
    segments
        .iter()
        .map(|segment| utf8_percent_encode(segment, SEGMENT).to_string())
        .collect::<Vec<_>>()
        .join("/")
}

/// The bytes to percent-encode in a path segment: all but `pchar` of RFC 3986, section 3.3. The result is safe in a header.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'!')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')')
    .remove(b'*')
    .remove(b'+')
    .remove(b',')
    .remove(b';')
    .remove(b'=')
    .remove(b':')
    .remove(b'@');
/// The bytes to percent-encode in a whole path.
const PATH: &AsciiSet = &SEGMENT.remove(b'/');

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_path_is_percent_encoded() {
        for (path, rest, query, expected) in [
            ("/master/api/v1/scheduler", vec![], "", "/master/api/v1/scheduler"),
            ("/master/tasks", vec![], "limit=5&task_id=a%20b", "/master/tasks?limit=5&task_id=a%20b"),
            ("/master/quota/a/b c", vec!["a/b c"], "", "/master/quota/a%2Fb%20c"),
            ("/master/x\r\nSet-Cookie: a", vec![], "", "/master/x%0D%0ASet-Cookie:%20a"),
        ] {
            let rest = rest.into_iter().map(str::to_owned).collect();
            let request = Request {
                method: libprocess::http::Method::GET,
                path: path.into(),
                rest,
                query_string: query.into(),
                query: Default::default(),
                headers: Default::default(),
                body: Default::default(),
                incoming: None,
                peer_uid: None,
                peer: None,
                principal: None,
            };
            assert_eq!(path_and_query(&request), expected);
        }
    }

    #[test]
    fn a_leader_is_named_without_a_scheme() {
        let leader =
            |hostname: &str| MasterInfo { hostname: Some(hostname.into()), port: 5050, ..Default::default() };
        assert_eq!(authority(&leader("m1")), "//m1:5050");
        assert_eq!(authority(&leader("fe80::1")), "//[fe80::1]:5050");
    }
}
