//! Turns an HTTP request into an audit entry. Everything is recorded that is not known to be a harmless read, and
//! only the fields on an allowlist are copied, because any other field may hold a secret.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use libprocess::http::{Body, ObservedRequest, Response};
use libprocess::quoted;
use mesos_api::error::ErrorCode;
use mesos_api::schema::Described;
use mesos_api::v1::{agent, master};
use mesos_api::{json, wire};
use serde::Serialize;
use serde_json::{Value, json};

use super::files::Stream;
use super::{ACCOUNT_HEADER, Entry, Outcome};
use crate::authority::NodeCertificate;
use crate::{AccountToken, token};

/// The fields and parameters that identify an object.
const IDENTIFIERS: &str = "account action address admin agent_id container_id dry_run frameworkId framework_id hostname id ids instances \
                           level master name node path privilege remove restart revision role service slaveId stack task_id team user users";
/// The fields that are searched for more identifiers.
const CONTAINERS: &str = "apps change create deploy disk filter groups import jobs machine_ids machines persistence quota_configs quota_request \
                          reservations resources rollback run_once scale schedule service spec update volume volumes weight_infos windows";
/// Reads that hand out the whole registry, or that change something.
const AUDITED_READS: [&str; 4] = ["/masters/backup", "/logging/toggle", "profiler/start", "profiler/stop"];
/// Reads of the batch queue, which use `POST` for their filters, and the transfers of shipped files, which take one request per chunk.
const QUEUE_READS: [&str; 4] = ["/query", "/watch", "/await", "/files"];
/// A larger body is not parsed if it is invalid, anonymous or for the store. Otherwise only the limit of its route applies.
const BODY_MAX: usize = 1 << 20;
const IDENTIFIERS_MAX: usize = 12;
/// A longer unverified name is more likely a token in the wrong field.
const CLAIMED_NAME_MAX: usize = 40;

/// Returns the entry for a request, or `None` if the request is not audited.
pub(super) fn entry(request: &ObservedRequest, response: Option<&Response>) -> Option<(Stream, Entry)> {
    let mut outcome = response.map_or(Some(Outcome::Unknown), outcome)?;
    let route = request.route.as_deref().unwrap_or_default();
    let is_refusal = matches!(outcome, Outcome::Unauthenticated | Outcome::Denied);
    // A token for a team's standalone containers also runs commands, and the agent does not learn the account.
    let is_exec = route.ends_with("/exec")
        || queue_route(request, route).is_some_and(|it| it == "/attach")
        || route == "/master/relay/agents" && request.query().contains_key("team");
    let is_read = request.method.is_safe() && !is_exec && !AUDITED_READS.iter().any(|it| route.ends_with(it));
    // The master records the calls of schedulers. Executors only report.
    let is_protocol =
        route.is_empty() || route.ends_with("/api/v1/scheduler") || route.ends_with("/api/v1/executor");
    let is_queue_read = queue_route(request, route).is_some_and(|it| QUEUE_READS.contains(&&*it));
    let is_routine = is_read || is_protocol || is_queue_read;
    if is_routine && !is_refusal {
        return None;
    }
    let is_parsed = request.body.len() <= BODY_MAX
        || request.principal.is_some() && outcome != Outcome::Failed && route != "/master/store";
    let body = if is_parsed { body(request, route).unwrap_or_default() } else { Value::Null };
    let call = body["type"].as_str().filter(|_| route.ends_with("/api/v1"));
    if !is_refusal && call.is_some_and(is_read_call) {
        return None;
    }
    let is_login = route == "/master/login";
    let is_issuance = route == "/master/nodes/certificate";
    let action = match request.method.as_str() {
        "POST" if is_login => "LOGIN",
        "DELETE" if is_login => "LOGOUT",
        _ if is_exec => "EXEC",
        method => call.unwrap_or(method),
    };
    let account = match (action, outcome) {
        ("LOGIN", Outcome::Ok) => response.and_then(|it| response_field(it, "principal")),
        ("LOGIN", _) => {
            outcome = if is_refusal { Outcome::Unauthenticated } else { outcome };
            body["principal"].as_str().filter(|it| it.len() <= CLAIMED_NAME_MAX).map(str::to_owned)
        }
        // The credential is in the body, and only success proves it.
        (_, Outcome::Ok) if is_issuance => {
            response.and_then(|it| node_name(&response_field(it, "certificate")?))
        }
        _ if is_issuance && is_refusal => {
            outcome = Outcome::Unauthenticated;
            body["credential"]["certificate"].as_str().and_then(node_name)
        }
        _ if is_refusal => {
            account(request).or_else(|| account_in_header(response?)).or_else(|| {
                let claimed = claimed_account(request)?;
                // A realm without authentication ignores the password, so `denied` would blame an unverified name.
                if response.is_some_and(|it| it.status.as_u16() == 403) {
                    outcome = Outcome::Unauthenticated;
                }
                Some(claimed)
            })
        }
        _ => account(request).or_else(|| account_in_header(response?)),
    };
    let stream = match route {
        "/master/store" => Stream::Schedulers,
        // Anyone can provoke these.
        _ if request.principal.is_none() && (outcome == Outcome::Unknown || action == "LOGOUT") => {
            Stream::Refusals
        }
        _ => Stream::Changes,
    };
    let mut object = if call.is_some() { Vec::new() } else { vec![normalized(&request.path())] };
    collect("", call.map_or(&body, |call| &body[call.to_ascii_lowercase()]), &mut object);
    if let Some(by_role) = body.as_object().filter(|_| route == "/master/priorities") {
        by_role.keys().for_each(|role| collect("", &json!({ "role": role }), &mut object));
    }
    collect("", &json!(request.query()), &mut object);
    let address = request.peer.map(|it| it.ip().to_canonical());
    Some((stream, Entry { address, ..Entry::new(account.as_deref(), action, object.join(" "), outcome) }))
}

/// Drops empty segments, as the handlers do. They could otherwise push the object out of the truncated path.
fn normalized(path: &str) -> String {
    let segments: Vec<_> = path.split('/').filter(|it| !it.is_empty()).collect();
    quoted(&format!("/{}", segments.join("/"))).to_string()
}

/// Returns `None` if the client is told to ask the leader, which records the request.
fn outcome(response: &Response) -> Option<Outcome> {
    let status = response.status.as_u16();
    // A WebSocket is refused after the upgrade, so only this header shows it.
    let code = response.headers.get(ErrorCode::HEADER).and_then(|it| it.to_str().ok());
    Some(match (status, ErrorCode::from_response(status, code, "")) {
        (307, _) | (_, ErrorCode::NoLeader | ErrorCode::Recovering) => return None,
        (_, ErrorCode::Unauthenticated) => Outcome::Unauthenticated,
        (429, _) | (_, ErrorCode::PermissionDenied) => Outcome::Denied,
        (..400, _) if code.is_none() => Outcome::Ok,
        (500.., _) => Outcome::Unknown,
        _ => Outcome::Failed,
    })
}

/// Returns the path below the batch queue.
fn queue_route(request: &ObservedRequest, route: &str) -> Option<String> {
    let is_queue = matches!(route, "/jobs/queue" | "/jobs/nested");
    is_queue.then(|| Some(normalized(&request.path()).strip_prefix(route)?.to_owned()))?
}

fn is_read_call(call: &str) -> bool {
    call.starts_with("GET_")
        || call.starts_with("WAIT_")
        || matches!(call, "LIST_FILES" | "READ_FILE" | "READ_LOG" | "SUBSCRIBE")
}

fn body(request: &ObservedRequest, route: &str) -> Option<Value> {
    match route {
        _ if route.starts_with("/master/secrets") => None,
        "/master/api/v1" => call::<master::Call>(request),
        _ if route.ends_with("/api/v1") => call::<agent::Call>(request),
        _ if matches!(request.body.trim_ascii_start().first(), Some(b'{' | b'[')) => {
            serde_json::from_slice(&request.body).ok()
        }
        _ => Some(json!(request.form())),
    }
}

/// Uses the same decoders as the handlers, so that a change cannot be disguised as a read.
fn call<M: Described + Serialize>(request: &ObservedRequest) -> Option<Value> {
    let media = request.content_type.as_ref()?.to_str().ok()?.split(';').next()?;
    let call: M = match media.trim().to_ascii_lowercase().as_str() {
        "application/json" => json::from_slice(&request.body).ok()?,
        "application/x-protobuf" => wire::decode(&request.body).ok()?,
        _ => return None,
    };
    Some(json::to_value(&call))
}

/// Appends `NAME=VALUE` for each identifier in `value`, which is the field `name` of its parent.
fn collect(name: &str, value: &Value, found: &mut Vec<String>) {
    let is_in = |list: &str| list.split(' ').any(|it| it == name);
    match value {
        _ if found.len() >= IDENTIFIERS_MAX => {}
        Value::Array(items) => items.iter().for_each(|item| collect(name, item, found)),
        Value::Object(fields) if name.is_empty() || is_in(CONTAINERS) => {
            fields.iter().for_each(|(name, field)| collect(name, field, found));
        }
        Value::Null => {}
        _ if !is_in(IDENTIFIERS) => {}
        // Mesos wraps its IDs: `{"value": "…"}`.
        Value::Object(_) => collect(name, &value["value"], found),
        Value::String(text) => found.push(format!("{name}={}", quoted(text))),
        _ => found.push(format!("{name}={value}")),
    }
}

fn account(request: &ObservedRequest) -> Option<String> {
    let principal = request.principal.as_ref()?;
    principal.name.clone().or_else(|| Some(format!("container:{}", principal.claims.get(token::CONTAINER)?)))
}

fn account_in_header(response: &Response) -> Option<String> {
    Some(response.headers.get(ACCOUNT_HEADER)?.to_str().ok()?.to_owned())
}

fn node_name(certificate: &str) -> Option<String> {
    Some(NodeCertificate::parse(certificate).ok()?.name)
}

fn response_field(response: &Response, name: &str) -> Option<String> {
    let Body::Bytes(body) = &response.body else { return None };
    Some(serde_json::from_slice::<Value>(body).ok()?[name].as_str()?.to_owned())
}

/// The name in the credentials of a request that the guard rejected.
fn claimed_account(request: &ObservedRequest) -> Option<String> {
    let Some(authorization) = &request.authorization else { return request.certificate.clone() };
    let (scheme, proof) = authorization.to_str().ok()?.split_once(' ')?;
    let name = if scheme.eq_ignore_ascii_case("Basic") {
        String::from_utf8(STANDARD.decode(proof.trim()).ok()?).ok()?.split_once(':')?.0.to_owned()
    } else if let Some(token) = AccountToken::parse(proof.trim()) {
        token.account.to_owned()
    } else {
        token::unverified_subject(proof.trim())?
    };
    (name.len() <= CLAIMED_NAME_MAX).then_some(name)
}

#[cfg(test)]
mod tests {
    use libprocess::http::{HeaderValue, Principal, StatusCode};

    use super::*;

    fn request(method: &str, path: &str, body: &str) -> ObservedRequest {
        ObservedRequest {
            method: method.parse().unwrap(),
            uri: path.parse().unwrap(),
            peer: None,
            certificate: None,
            authorization: None,
            content_type: Some(HeaderValue::from_static("application/json")),
            route: Some(format!("/master{}", path.split('?').next().unwrap())),
            principal: Some(Principal { name: Some("alice".to_owned()), ..Principal::default() }),
            body: body.to_owned().into(),
        }
    }

    /// Status 0 stands for a client that has disconnected.
    fn line(request: &ObservedRequest, status: u16) -> String {
        let response = StatusCode::from_u16(status).ok().map(Response::new);
        let Some((_, it)) = entry(request, response.as_ref()) else { return String::new() };
        format!("{} {} {} {}", it.account.unwrap_or_default(), it.action, it.object, it.outcome.name())
    }

    #[test]
    fn changes_and_refusals_are_recorded_without_secrets() {
        let drain = r#"{"type":"DRAIN_AGENT","drain_agent":{"agent_id":{"value":"S1"}}}"#;
        let app = r#"{"id":"/web","cmd":"s3cret","env":{"name":"s3cret"}}"#;
        for (method, path, body, status, expected) in [
            ("GET", "/state", "", 200, ""),
            ("GET", "/relay/agents?team=eng", "", 200, "alice EXEC /relay/agents team=eng ok"),
            ("GET", "/state?token=s3cret", "", 403, "alice GET /state denied"),
            ("GET", "/masters/backup", "", 200, "alice GET /masters/backup ok"),
            ("GET", "/relay/exec?task_id=t", "", 101, "alice EXEC /relay/exec task_id=t ok"),
            ("POST", "/api/v1", r#"{"type":"GET_STATE"}"#, 200, ""),
            ("POST", "/api/v1", drain, 307, ""),
            ("POST", "/api/v1", drain, 0, "alice DRAIN_AGENT agent_id=S1 unknown"),
            ("POST", "/teardown", "frameworkId=F", 400, "alice POST /teardown frameworkId=F failed"),
            ("POST", "/v2/apps", app, 201, "alice POST /v2/apps id=/web ok"),
            ("POST", "/new", r#"{"type":"GET_STATE"}"#, 200, "alice POST /new ok"),
            ("PUT", "/secrets/a/b", r#"{"name":"s3cret"}"#, 200, "alice PUT /secrets/a/b ok"),
            (
                "POST",
                "/login",
                r#"{"principal":"bob","secret":"s3cret"}"#,
                403,
                "bob LOGIN /login unauthenticated",
            ),
        ] {
            assert_eq!(line(&request(method, path, body), status), expected);
        }
    }

    #[test]
    fn extra_slashes_do_not_hide_the_object() {
        let path = format!("/v2/apps{}eng/db", "/".repeat(2000));
        assert_eq!(line(&request("DELETE", &path, ""), 200), "alice DELETE /v2/apps/eng/db ok");
    }

    #[test]
    fn padding_does_not_hide_the_object() {
        let padded = |path, body| request("POST", path, &(" ".repeat(BODY_MAX) + body));
        assert_eq!(line(&padded("/v2/apps", r#"{"id":"/web"}"#), 201), "alice POST /v2/apps id=/web ok");
        let drain = r#"{"type":"DRAIN_AGENT","drain_agent":{"agent_id":{"value":"S1"}}}"#;
        assert_eq!(line(&padded("/api/v1", drain), 403), "alice DRAIN_AGENT agent_id=S1 denied");
    }

    #[test]
    fn a_revoked_token_names_the_claimed_account() {
        let authorization = Some(HeaderValue::from_static("Bearer mesos.id.1.2.bob.s3cret"));
        let request = ObservedRequest { principal: None, authorization, ..request("GET", "/state", "") };
        assert_eq!(line(&request, 401), "bob GET /state unauthenticated");
    }

    #[test]
    fn a_wrong_password_names_the_claimed_account() {
        let authorization = HeaderValue::try_from(crate::Account::new("bob", "s3cret").basic()).ok();
        let request = ObservedRequest { principal: None, authorization, ..request("GET", "/state", "") };
        assert_eq!(line(&request, 401), "bob GET /state unauthenticated");
    }
}
