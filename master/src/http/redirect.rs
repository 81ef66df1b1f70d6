//! Leader lookup and redirects to the leading master.

use std::net::SocketAddr;

use libprocess::Context;
use libprocess::http::{Request, Response, StatusCode};
use mesos_api::error::ErrorCode;
use mesos_api::v1::MasterInfo;
use mesos_http::json::Object;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::actor::Master;

/// The 503 response while no leader is known.
pub(crate) fn no_leader() -> Response {
    Response::text(StatusCode::SERVICE_UNAVAILABLE, "No leader elected")
        .header(ErrorCode::HEADER, &ErrorCode::NoLeader.name())
}

impl Master {
    /// Returns a redirect or a 503 if this master may not act as leader, and `None` if it may serve the
    /// request.
    pub(crate) fn redirect_if_not_leader(
        &mut self,
        request: &Request,
        ctx: &mut Context<Self>,
    ) -> Option<Response> {
        if self.catch_up(ctx) {
            return None;
        }
        Some(match self.leader_known() {
            // This master's lease has expired, so another master may have been elected.
            _ if self.serves() => no_leader(),
            _ if self.leads => {
                Response::text(StatusCode::SERVICE_UNAVAILABLE, "Master has not finished recovery")
                    .header(ErrorCode::HEADER, &ErrorCode::Recovering.name())
            }
            Some(leader) => redirect(&format!("{}{}", authority(leader), path_and_query(request))),
            None => no_leader(),
        })
    }

    /// The leader as far as this master knows. Ignores a registry entry that names an earlier incarnation of
    /// this master.
    pub(crate) fn leader_known(&self) -> Option<&MasterInfo> {
        let own = &self.cluster.info;
        if self.serves() {
            return Some(own);
        }
        self.leadership.as_ref()?.leader.as_ref().filter(|leader| leader.pid != own.pid)
    }

    /// The leader to report to clients. A master names itself only while its lease is valid.
    fn catch_up_and_find_leader(&mut self, ctx: &mut Context<Self>) -> Option<&MasterInfo> {
        if self.serves() && !self.catch_up(ctx) {
            return None;
        }
        self.leader_known()
    }

    /// `/redirect`: redirects to the leader, which may be this master.
    pub(crate) fn redirect(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        if !request.rest.is_empty() {
            return Response::text(StatusCode::NOT_FOUND, "404 Not Found.");
        }
        self.catch_up_and_find_leader(ctx).map_or_else(no_leader, |leader| redirect(&authority(leader)))
    }

    /// `/leader`: the leader, the Raft term, and all masters.
    pub(crate) fn leader(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        let Some(leader) = self.catch_up_and_find_leader(ctx).cloned() else { return no_leader() };
        let mut out = Vec::new();
        let mut object = Object::new(&mut out);
        object.field("leader", leader.pid());
        write_leader(&mut object, &leader);
        if let Some(leadership) = &self.leadership {
            object.serialize("term", &leadership.term);
            object.serialize("masters", &leadership.masters);
        }
        if self.cluster.is_restore_pending() {
            object.serialize("restore_pending", &true);
        }
        object.end();
        request.json(out)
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
fn authority(leader: &MasterInfo) -> String {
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
            let below: Vec<String> =
                request.rest.iter().map(|part| utf8_percent_encode(part, SEGMENT).to_string()).collect();
            format!("{}{}", utf8_percent_encode(route, PATH), below.join("/"))
        }
        _ => utf8_percent_encode(&request.path, PATH).to_string(),
    };
    if !request.query_string.is_empty() {
        out.push('?');
        out.push_str(&request.query_string);
    }
    out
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
