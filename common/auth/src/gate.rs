//! Authenticates, rate-limits and authorizes HTTP requests, as the guard of a libprocess node.
//!
//! # Invariants
//!
//! - Every route and call has a row in `tests/e2e/managed/access/`, which says who may use it.
//! - No connection outlives its credential. libprocess asks the guard again every second for each open
//!   stream, and `master/src/actor/credentials.rs` does the same for drivers. Routes have no code for
//!   revocation.

mod custom;
mod nodes;
pub mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::ValueEnum;
pub use custom::{Access, CUSTOM_ROUTE_HEADER};
use libprocess::http::{
    Guard, HeaderMap, Principal, Realm, Request, RequestInfo, Response, StatusCode, header,
};
use libprocess::{Node, SpawnError, quoted};
use mesos_api::error::ErrorCode;
use mesos_api::parts::Extensions;
use serde::Serialize;
use serde_json::Value;

use self::session::{LOGIN, Sessions, cookie_of};
use crate::account_token::DEMOTIONS_CLAIM;
use crate::acls::ENDPOINTS;
pub use crate::audit::ACCOUNT_HEADER;
use crate::limits::Limits;
pub use crate::refusals::{forbidden, too_many};
use crate::token::{InvalidToken, Key};
use crate::{AccountToken, Accounts, Acls, Action, Managed, Permissions, extend};

/// A panic is attributed to all concurrent requests of the client, which may include changes.
const AUTHORIZER_PANICKED: &str = "A custom authorizer panicked while it decided what you may view; the daemon's log has the \
                                   message. If this request was a change, check whether it was applied.";

/// A request that the leading master lets through to a scheduler beside it.
pub struct Admitted {
    /// The request, whose client is authenticated.
    pub request: Request,
    /// What the client may do.
    pub permissions: Permissions,
    /// While the disk of a master is full, the error for a request that would add something.
    pub no_space: Option<String>,
}

/// A daemon's HTTP authentication and authorization policy.
#[derive(Clone, Debug, Default)]
pub struct AuthPolicy {
    /// Prefix of the realm names, such as `mesos-master`.
    pub realms: &'static str,
    /// The realms that require authentication, with the schemes each accepts.
    pub closed: BTreeMap<Realm, Vec<Authenticator>>,
    /// Custom authenticators, consulted first.
    pub own: Extensions<dyn extend::Authenticator>,
    /// The accounts from the credentials file.
    pub accounts: Accounts,
    /// Set in a cluster from `mesos init`.
    pub managed: Option<Managed>,
    /// The key that verifies bearer tokens.
    pub key: Option<Key>,
    /// The web UI sessions of principals that are not in the directory.
    pub sessions: Option<Sessions>,
    /// Whether executor tokens, which have no `sub` claim, are accepted.
    pub has_executors: bool,
    /// Per-principal request rate limits.
    pub limits: Option<Arc<Limits>>,
    /// The ACLs. `None` authorizes everything.
    pub acls: Option<Arc<Acls>>,
    /// The daemon's audit log.
    pub audit: crate::audit::AuditLog,
    /// Disabled paths, including the process ID prefix.
    pub disabled: BTreeSet<String>,
}

impl AuthPolicy {
    /// Starts the audit log in `work_dir/audit`, serves it at `/audit`, and records the requests of `node`. Without a
    /// directory, entries go only to the daemon's log. Does nothing if no HTTP client has to authenticate.
    ///
    /// # Errors
    ///
    /// Fails if the node is shutting down, or already has an audit log.
    pub fn start_audit_log(&self, node: &Node, work_dir: Option<&Path>) -> Result<(), SpawnError> {
        if self.closed.is_empty() {
            return Ok(());
        }
        self.audit.start(node, work_dir, self.acls.clone())
    }

    /// Returns the request guard for a node, or `None` if the policy restricts nothing.
    pub fn guard(self) -> Option<Guard> {
        if self.closed.is_empty() && self.acls.is_none() && self.disabled.is_empty() && self.limits.is_none()
        {
            return None;
        }
        Some(Arc::new(move |request| self.check(request)))
    }

    /// Makes `node` respond with 500 if a custom authorizer panics while it decides what the client may view. The client could
    /// not tell the filtered response from a complete one.
    pub fn report_authorizer_panics(&self, node: &Node) {
        let Some(acls) = self.acls.clone().filter(|acls| acls.custom.is_some()) else { return };
        node.set_response_filter(Arc::new(move |request, client| {
            // Schedulers and executors get no views.
            let is_built_in_view = matches!(request.realm, Some(Realm::ReadOnly | Realm::ReadWrite));
            if !is_built_in_view && Access::of(request).is_none() {
                return None;
            }
            let permissions = Permissions::new(Some(acls.clone()), client.cloned());
            let before = permissions.view_panics();
            Some(Box::new(move |response| match permissions.view_panics() == before {
                true => response,
                false => Response::text(StatusCode::INTERNAL_SERVER_ERROR, AUTHORIZER_PANICKED),
            }))
        }));
    }

    /// Returns the permissions of `client`.
    pub fn permissions(&self, client: Option<Principal>) -> Permissions {
        Permissions::new(self.acls.clone(), client)
    }

    /// Returns the [fingerprint](crate::keyring::ClusterKeys::fingerprint) of the keys, on a master of a managed cluster.
    pub fn keys_fingerprint(&self) -> Option<String> {
        Some(self.managed.as_ref()?.keyring()?.get().fingerprint())
    }

    /// Returns true if `client` may access `realm`. For routes that enforce authentication themselves.
    pub fn permits_realm(&self, realm: Realm, client: Option<&Principal>) -> bool {
        client.is_some() || !self.closed.contains_key(&realm)
    }

    /// Returns true if the realm is served to peers outside the trusted networks. That holds for realms that
    /// require authentication, and for the public routes that lead to one, such as the web UI and `/login`.
    fn serves_untrusted(&self, realm: Option<Realm>) -> bool {
        match realm {
            None => !self.closed.is_empty(),
            // `/live` exposes cluster state to anonymous clients unless reads require authentication.
            Some(LOGIN) => self.closed.contains_key(&Realm::ReadOnly),
            Some(realm) => self.closed.contains_key(&realm),
        }
    }

    fn check(&self, request: &RequestInfo<'_>) -> Result<Option<Principal>, Response> {
        let Some(access) = Access::of(request) else {
            if request.headers.contains_key(CUSTOM_ROUTE_HEADER) {
                return Err(Response::text(StatusCode::NOT_FOUND, "No custom actor has this route."));
            }
            return self.admit(request);
        };
        let client = self.admit(&RequestInfo { realm: access.realm(request.method), ..*request })?;
        match access.permits(&self.permissions(client.clone())) {
            true => Ok(client),
            false => Err(self.deny(client.as_ref())),
        }
    }

    /// Authenticates the client, and applies the rules that no handler applies.
    fn admit(&self, request: &RequestInfo<'_>) -> Result<Option<Principal>, Response> {
        if let Some(why) = request.untrusted.filter(|_| !self.serves_untrusted(request.realm)) {
            return Err(libprocess::access::refusal(why));
        }
        let path = request.path.trim_end_matches('/');
        if self.disabled.contains(path) {
            let why = format!("Endpoint '{}' is disabled", quoted(path));
            return Err(Response::text(StatusCode::FORBIDDEN, why));
        }
        let is_restricted = self.managed.is_some() && is_diagnostic_endpoint(path);
        let Some(realm) = request.realm.or(is_restricted.then_some(Realm::ReadOnly)) else { return Ok(None) };
        if let Some(managed) = &self.managed
            && let Some(client) = nodes::authenticate(managed, request)?
        {
            return Ok(Some(client));
        }
        let own = || {
            let by_connection =
                self.by_custom_authenticator(request).or_else(|| self.by_certificate(request));
            by_connection.or_else(|| self.by_session(request))
        };
        let identified = match self.closed.get(&realm) {
            None if realm == LOGIN => {
                let schemes =
                    self.closed.get(&Realm::ReadOnly).or_else(|| self.closed.get(&Realm::ReadWrite));
                Ok(own().or_else(|| self.identify(request, schemes?).ok()))
            }
            None => Ok(None),
            Some(schemes) => match own() {
                Some(client) => Ok(Some(client)),
                None => self.identify(request, schemes).map(Some).map_err(|why| match why {
                    Unauthenticated::Throttled(wait) => too_many("wrong secrets", wait),
                    Unauthenticated::BadCredentials => self.challenge(request.headers, realm, schemes, None),
                    // Clients retry after this code, also with other masters.
                    Unauthenticated::Token(why @ InvalidToken::NotReplicated) => {
                        Response::text(StatusCode::SERVICE_UNAVAILABLE, why.to_string())
                            .header(ErrorCode::HEADER, &ErrorCode::NoLeader.name())
                    }
                    Unauthenticated::Token(why) => self.challenge(request.headers, realm, schemes, Some(why)),
                }),
            },
        };
        if let Some(limits) = self.limits.as_ref().filter(|_| !request.recheck) {
            // Failed logins count against the rate limit shared by anonymous clients.
            let name = identified.as_ref().ok().and_then(|client| client.as_ref()?.name.as_deref());
            limits.admit(name, request.now).map_err(|wait| too_many("requests", wait))?;
        }
        let principal = identified?;
        if let Some(endpoint) = endpoint(request.path)
            && !self.permissions(principal.clone()).allow(Action::GetEndpoint, Some(endpoint))
        {
            return Err(self.deny(principal.as_ref()));
        }
        if is_restricted && !self.permissions(principal.clone()).allow(Action::ViewFlags, None) {
            return Err(self.deny(principal.as_ref()));
        }
        if is_unfiltered_endpoint(path) {
            let permissions = self.permissions(principal.clone());
            if !VIEWS.iter().all(|view| permissions.allow_all(*view)) {
                return Err(self.deny(principal.as_ref()));
            }
        }
        Ok(principal)
    }

    /// Refuses an authenticated client an endpoint that covers the whole cluster.
    fn deny(&self, client: Option<&Principal>) -> Response {
        match client.and_then(|it| it.name.as_deref()).filter(|_| self.managed.is_some()) {
            Some(name) => {
                Response::text(StatusCode::FORBIDDEN, "403 Forbidden: this endpoint is for cluster admins.")
                    .header(ACCOUNT_HEADER, name)
            }
            None => forbidden(),
        }
    }

    /// Authenticates the request from its `Authorization` header.
    fn identify(
        &self,
        request: &RequestInfo<'_>,
        schemes: &[Authenticator],
    ) -> Result<Principal, Unauthenticated> {
        let value = request.headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let (scheme, proof) =
            value.and_then(|value| value.split_once(' ')).ok_or(Unauthenticated::BadCredentials)?;
        let authenticator =
            schemes.iter().find(|authenticator| scheme.eq_ignore_ascii_case(authenticator.scheme()));
        let authenticator = authenticator.ok_or(Unauthenticated::BadCredentials)?;
        if let (Authenticator::Jwt, Some(managed), Some(token)) =
            (authenticator, &self.managed, AccountToken::parse(proof.trim()))
        {
            return by_account_token(managed, &token, request);
        }
        match (authenticator, &self.key) {
            (Authenticator::Basic, _) => self.by_basic_auth(proof.trim(), request),
            (Authenticator::Jwt, None) => Err(Unauthenticated::BadCredentials),
            (Authenticator::Jwt, Some(key)) => match key.check(proof.trim(), request.wall_time) {
                Ok(client) if client.name.is_none() && !self.has_executors => {
                    Err(Unauthenticated::Token(InvalidToken::MissingSubject))
                }
                checked => checked.map_err(Unauthenticated::Token),
            },
        }
    }

    fn by_custom_authenticator(&self, request: &RequestInfo<'_>) -> Option<Principal> {
        let name = self.own.ask(|own| own.identify(request)).flatten().flatten().next()?;
        if !self.is_name_for_outsiders(&name) {
            tracing::warn!(name = %libprocess::quoted(&name), "ignoring a custom authenticator's principal: no account may have this name");
            return None;
        }
        Some(Principal { name: Some(name), ..Principal::default() })
    }

    /// An outside system may let its users choose their names, so it must not name a built-in scheduler, a node, the store of an
    /// actor, or a removed account.
    fn is_name_for_outsiders(&self, name: &str) -> bool {
        match &self.managed {
            Some(managed) => {
                crate::directory::accounts::check_name(name).is_ok()
                    && !managed.directory.get().removed_accounts.contains_key(name)
            }
            None => !crate::directory::teams::SCHEDULERS.contains(&name),
        }
    }

    /// Authenticates by client certificate, unless the request has an `Authorization` header. The certificate
    /// must name a known account, because the CA may issue certificates for a whole company.
    fn by_certificate(&self, request: &RequestInfo<'_>) -> Option<Principal> {
        let name = request.certificate.filter(|_| !request.headers.contains_key(header::AUTHORIZATION))?;
        self.accounts.secret_of(name)?;
        Some(Principal { name: Some(name.to_owned()), ..Principal::default() })
    }

    /// Authenticates by web UI session cookie. Not accepted for the scheduler and executor APIs.
    fn by_session(&self, request: &RequestInfo<'_>) -> Option<Principal> {
        let is_for_people = matches!(request.realm, Some(Realm::ReadOnly | Realm::ReadWrite | LOGIN));
        let counts = is_for_people && !request.headers.contains_key(header::AUTHORIZATION);
        self.by_cookie(request.headers, request.wall_time).filter(|_| counts)
    }

    /// Authenticates by HTTP Basic (RFC 7617).
    fn by_basic_auth(&self, encoded: &str, request: &RequestInfo<'_>) -> Result<Principal, Unauthenticated> {
        let decoded = STANDARD.decode(encoded).ok().and_then(|it| String::from_utf8(it).ok());
        let account = decoded.as_deref().and_then(|it| it.split_once(':'));
        let (name, secret) = account.ok_or(Unauthenticated::BadCredentials)?;
        if let Some(managed) = self.managed.as_ref().filter(|_| self.accounts.has_only_tokens(name)) {
            // A password is too slow to verify for every request, so only `/login` accepts it.
            let token = AccountToken::parse(secret).filter(|token| token.account == name);
            return by_account_token(
                managed,
                &token.ok_or(Unauthenticated::Token(InvalidToken::Password))?,
                request,
            );
        }
        let known = || self.accounts.verify(name, secret).then(|| name.to_owned());
        let client = request.peer.filter(|_| !request.recheck).map(|peer| peer.ip());
        match self.accounts.admit(client, (name, secret.as_bytes()), request.now, known) {
            Ok(Some(name)) => Ok(Principal { name: Some(name), ..Principal::default() }),
            Ok(None) => Err(Unauthenticated::BadCredentials),
            Err(wait) => Err(Unauthenticated::Throttled(wait)),
        }
    }

    fn challenge(
        &self,
        headers: &HeaderMap,
        realm: Realm,
        schemes: &[Authenticator],
        why: Option<InvalidToken>,
    ) -> Response {
        if cookie_of(headers).is_some() {
            // The web UI shows its own login form. A Basic challenge would also open the browser's prompt.
            let challenge = format!("Cookie realm=\"{}-{}\"", self.realms, realm.name());
            let why = "401 Unauthorized: the session has expired.";
            return Response::text(StatusCode::UNAUTHORIZED, why).header("WWW-Authenticate", &challenge);
        }
        let challenge = |authenticator: &Authenticator| {
            let challenge = format!("{} realm=\"{}-{}\"", authenticator.scheme(), self.realms, realm.name());
            match why.filter(|_| *authenticator == Authenticator::Jwt) {
                None => challenge,
                Some(why) => format!("{challenge}, error=\"invalid_token\", error_description=\"{why}\""),
            }
        };
        let challenges: Vec<_> = schemes.iter().map(challenge).collect();
        let mut text = why.map_or("401 Unauthorized.".to_owned(), |why| format!("401 Unauthorized: {why}."));
        // Agents accept no accounts, and must not be sent their tokens.
        if self.managed.as_ref().is_some_and(|own| crate::peers::is_master(Some(&own.name))) {
            text += " Sign in with `mesos login`, or send a bearer token from `mesos admin accounts token`.";
        } else if self.managed.is_some() {
            text += " An agent accepts no accounts. The master relays requests: /relay/agents/AGENT/… and /relay/custom/AGENT/….";
        }
        let response = Response::text(StatusCode::UNAUTHORIZED, text);
        // With only custom authenticators there is no challenge to send.
        if challenges.is_empty() {
            response
        } else {
            response.header("WWW-Authenticate", &challenges.join(", "))
        }
    }
}

fn by_account_token(
    managed: &Managed,
    token: &AccountToken<'_>,
    request: &RequestInfo<'_>,
) -> Result<Principal, Unauthenticated> {
    // An agent knows no accounts, and would wait for the token forever.
    managed.keyring().ok_or(Unauthenticated::Token(InvalidToken::Forged))?;
    let mut client =
        managed.directory.get().check_token(token, request.wall_time).map_err(Unauthenticated::Token)?;
    // Closing a scheduler's stream can kill its tasks, so the master closes it only if the framework has lost a role.
    if request.realm == Some(Realm::Of("scheduler")) {
        client.claims.remove(DEMOTIONS_CLAIM);
    }
    Ok(client)
}

/// Why a request could not be authenticated.
enum Unauthenticated {
    /// Credentials are missing or wrong.
    BadCredentials,
    /// The bearer token is invalid.
    Token(InvalidToken),
    /// Too many failed attempts. Holds the time to wait.
    Throttled(Duration),
}

/// Why the value of `--firewall_rules` is invalid.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum FirewallRulesError {
    #[error("it is not JSON: {source}")]
    Json { source: serde_json::Error },
    #[error(r#"expected {{"disabled_endpoints":{{"paths":["/state"]}}}}"#)]
    MissingPaths,
    #[error("each path must be a string that starts with a slash")]
    InvalidPath,
}

/// Parses `--firewall_rules`, such as `{"disabled_endpoints":{"paths":["/state"]}}`, into the set of disabled
/// paths. A path without a process ID refers to `delegate` or to a process that every node runs.
///
/// # Errors
///
/// Fails if the JSON has a different shape or a path does not start with a slash.
pub fn disabled(rules: &str, delegate: &str) -> Result<BTreeSet<String>, FirewallRulesError> {
    let rules: Value =
        serde_json::from_str(rules).map_err(|error| FirewallRulesError::Json { source: error })?;
    let paths = &rules["disabled_endpoints"]["paths"];
    let paths = paths.as_array().ok_or(FirewallRulesError::MissingPaths)?;
    let mut disabled = BTreeSet::new();
    for path in paths {
        let path = path.as_str().filter(|path| path.starts_with('/'));
        let path = path.ok_or(FirewallRulesError::InvalidPath)?.trim_end_matches('/');
        // The guard sees the resolved route, not its legacy alias.
        let route = match path.strip_prefix(&format!("/{delegate}")).unwrap_or(path) {
            "/stats.json" => "/metrics/snapshot",
            _ => path.strip_suffix(".json").unwrap_or(path),
        };
        for path in [path, route] {
            disabled.extend([path.to_owned(), format!("/{delegate}{path}")]);
        }
    }
    Ok(disabled)
}

/// Maps a request path to its name in the `get_endpoints` ACL.
fn endpoint(path: &str) -> Option<&'static str> {
    let path = path.trim_end_matches('/');
    // The same metrics, in Prometheus format.
    if path == "/metrics" {
        return Some("/metrics/snapshot");
    }
    let below = path.trim_start_matches('/').split_once('/').map_or("", |(_, below)| below);
    ENDPOINTS.into_iter().find(|endpoint| *endpoint == path || endpoint.trim_start_matches('/') == below)
}

/// Returns true for endpoints that describe the daemon itself. Apache Mesos has no ACL for them.
fn is_diagnostic_endpoint(path: &str) -> bool {
    matches!(path.split('/').nth(1), Some("__processes__" | "system" | "profiler" | "memory-profiler"))
}

/// Unfiltered endpoints require these actions on all objects.
const VIEWS: [Action; 3] = [Action::ViewRole, Action::ViewFramework, Action::GetQuota];

/// Returns true for the allocator and registrar endpoints, which do not filter by permission.
fn is_unfiltered_endpoint(path: &str) -> bool {
    path.starts_with("/allocator/") || path.starts_with("/registrar") && path.ends_with("/registry")
}

/// An HTTP authentication scheme.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Authenticator {
    /// HTTP Basic, with the account's secret.
    Basic,
    /// A JSON Web Token with an expiry time.
    Jwt,
}

impl Authenticator {
    /// Returns the scheme name used in the `Authorization` header.
    pub(crate) fn scheme(self) -> &'static str {
        match self {
            Authenticator::Basic => "Basic",
            Authenticator::Jwt => "Bearer",
        }
    }
}

#[cfg(test)]
mod tests {
    use libprocess::Time;
    use libprocess::http::{HeaderValue, Method};

    use super::*;
    use crate::Account;

    fn ask(gate: &AuthPolicy, realm: Realm, path: &str, authorization: &str) -> Result<Option<String>, u16> {
        ask_with(gate, realm, path, authorization, None)
    }

    fn ask_with(
        gate: &AuthPolicy,
        realm: Realm,
        path: &str,
        authorization: &str,
        certificate: Option<&str>,
    ) -> Result<Option<String>, u16> {
        let mut headers = HeaderMap::new();
        if !authorization.is_empty() {
            headers.insert(header::AUTHORIZATION, HeaderValue::from_str(authorization).unwrap());
        }
        let request = RequestInfo {
            is_authorized_by_route: true,
            realm: Some(realm),
            method: &Method::GET,
            path,
            headers: &headers,
            peer: None,
            now: Time::EPOCH,
            wall_time: Time::from_secs_f64(1e9),
            certificate,
            untrusted: None,
            recheck: false,
        };
        gate.check(&request).map(|it| it.and_then(|it| it.name)).map_err(|refused| refused.status.as_u16())
    }

    #[test]
    fn protected_realms_require_authentication() {
        let gate = AuthPolicy {
            realms: "mesos-master",
            closed: [(Realm::ReadWrite, vec![Authenticator::Basic])].into(),
            accounts: [Account::new("a", "s:x")].into_iter().collect(),
            ..AuthPolicy::default()
        };
        let basic = |text: &str| format!("Basic {}", STANDARD.encode(text));
        let write = |authorization: &str| ask(&gate, Realm::ReadWrite, "/master/api/v1", authorization);
        assert_eq!(write(&basic("a:s:x")), Ok(Some("a".into())));
        for wrong in ["", "Basic x", "Bearer x", &basic("a"), &basic("a:s"), &basic("b:s:x")] {
            assert_eq!(write(wrong), Err(401), "{wrong}");
        }
        assert_eq!(ask(&gate, Realm::ReadOnly, "/master/state", ""), Ok(None));
        let with_certificate = |name: &str, authorization: &str| {
            ask_with(&gate, Realm::ReadWrite, "/master/api/v1", authorization, Some(name))
        };
        assert_eq!(with_certificate("a", ""), Ok(Some("a".into())));
        assert_eq!(with_certificate("without an account", ""), Err(401));
        assert_eq!(with_certificate("a", &basic("a:wrong")), Err(401));
    }

    #[test]
    fn an_untrusted_peer_is_served_only_where_it_must_authenticate() {
        let mut headers = HeaderMap::new();
        headers
            .insert(header::AUTHORIZATION, HeaderValue::from_str(&Account::new("a", "s").basic()).unwrap());
        let realms =
            [None, Some(LOGIN), Some(Realm::ReadOnly), Some(Realm::ReadWrite), Some(Realm::Of("scheduler"))];
        for (closed, expected) in [
            (&[][..], [false, false, false, false, false]),
            (&[Realm::ReadWrite], [true, false, false, true, false]),
            (&[Realm::ReadOnly, Realm::ReadWrite], [true, true, true, true, false]),
        ] {
            let gate = AuthPolicy {
                closed: closed.iter().map(|realm| (*realm, vec![Authenticator::Basic])).collect(),
                accounts: [Account::new("a", "s")].into_iter().collect(),
                ..AuthPolicy::default()
            };
            let served = realms.map(|realm| {
                let request = RequestInfo {
                    is_authorized_by_route: true,
                    realm,
                    method: &Method::GET,
                    path: "/master/x",
                    headers: &headers,
                    peer: None,
                    now: Time::EPOCH,
                    wall_time: Time::from_secs_f64(1e9),
                    certificate: None,
                    untrusted: Some("another machine"),
                    recheck: false,
                };
                gate.check(&request).is_ok()
            });
            assert_eq!(served, expected, "{closed:?}");
        }
    }

    #[test]
    fn each_realm_has_its_own_schemes() {
        let key = Key::new("0123456789abcdef");
        let both = vec![Authenticator::Basic, Authenticator::Jwt];
        let gate = AuthPolicy {
            closed: [(Realm::ReadWrite, both), (Realm::ReadOnly, vec![Authenticator::Basic])].into(),
            accounts: [Account::new("a", "s")].into_iter().collect(),
            key: Some(key.clone()),
            ..AuthPolicy::default()
        };
        let basic = Account::new("a", "s").basic();
        let person = format!("Bearer {}", key.account_token("b", Time::from_secs_f64(2e9)));
        let old = format!("Bearer {}", key.account_token("b", Time::from_secs_f64(1e8)));
        let executor = format!("Bearer {}", key.of_executor("f", "e", "c"));
        for (realm, authorization, expected) in [
            (Realm::ReadWrite, &basic, Ok(Some("a".to_owned()))),
            (Realm::ReadWrite, &person, Ok(Some("b".to_owned()))),
            (Realm::ReadWrite, &old, Err(401)),
            (Realm::ReadWrite, &executor, Err(401)),
            (Realm::ReadOnly, &basic, Ok(Some("a".to_owned()))),
            (Realm::ReadOnly, &person, Err(401)),
        ] {
            assert_eq!(ask(&gate, realm, "/master/x", authorization), expected, "{realm:?} {authorization}");
        }
        let gate = AuthPolicy { has_executors: true, ..gate };
        assert_eq!(ask(&gate, Realm::ReadWrite, "/slave(1)/api/v1", &executor), Ok(None));
    }

    #[test]
    fn requests_over_the_limit_are_throttled() {
        let limits = Limits::parse(r#"{"aggregate_default_qps":2}"#).unwrap();
        let gate = AuthPolicy { limits: Some(Arc::new(limits)), ..AuthPolicy::default() };
        let asked: Vec<_> = (0..3).map(|_| ask(&gate, Realm::ReadOnly, "/master/state", "")).collect();
        assert_eq!(asked, [Ok(None), Ok(None), Err(429)]);
    }

    #[test]
    fn throttled_login_is_rejected_even_with_the_right_secret() {
        let gate = AuthPolicy {
            closed: [(Realm::ReadWrite, vec![Authenticator::Basic])].into(),
            accounts: [Account::new("a", "17")].into_iter().collect(),
            ..AuthPolicy::default()
        };
        let ask = |secret: u32, secs: f64| {
            let headers = [(header::AUTHORIZATION, Account::new("a", secret.to_string()).basic())];
            let headers = headers.map(|(name, value)| (name, HeaderValue::from_str(&value).unwrap()));
            let request = RequestInfo {
                is_authorized_by_route: true,
                realm: Some(Realm::ReadWrite),
                method: &Method::POST,
                path: "/master/api/v1",
                headers: &headers.into_iter().collect(),
                peer: Some(([10, 0, 0, 1], 9).into()),
                now: Time::from_secs_f64(secs),
                wall_time: Time::EPOCH,
                certificate: None,
                untrusted: None,
                recheck: false,
            };
            gate.check(&request).map(drop).map_err(|refused| refused.status.as_u16())
        };
        assert!((100..120).all(|secret| ask(secret, 1e9) == Err(401)));
        assert_eq!((ask(17, 1e9), ask(17, 1e9 + 10.0)), (Err(429), Ok(())));
    }

    #[test]
    fn nobody_may_use_a_disabled_endpoint() {
        let disabled =
            disabled(r#"{"disabled_endpoints":{"paths":["/state","/metrics/snapshot"]}}"#, "master");
        let gate = AuthPolicy { disabled: disabled.unwrap(), ..AuthPolicy::default() };
        for (path, expected) in
            [("/master/state", Err(403)), ("/metrics/snapshot", Err(403)), ("/master/slaves", Ok(None))]
        {
            assert_eq!(ask(&gate, Realm::ReadOnly, path, ""), expected, "{path}");
        }
        for wrong in ["x", "{}", r#"{"disabled_endpoints":{"paths":["state"]}}"#] {
            assert!(super::disabled(wrong, "master").is_err(), "{wrong}");
        }
    }

    #[test]
    fn get_endpoints_acl_covers_endpoints_without_an_action() {
        let acls = r#"{"get_endpoints":[{"principals":{"type":"ANY"},"paths":{"values":["/containers"]}},
                                        {"principals":{"type":"ANY"},"paths":{"type":"NONE"}}]}"#;
        let acls = Some(Arc::new(Acls::read(acls).unwrap()));
        let gate = AuthPolicy { acls, ..AuthPolicy::default() };
        for (path, expected) in [
            ("/slave(1)/containers", Ok(None)),
            ("/slave(1)/monitor/statistics", Err(403)),
            ("/metrics/snapshot", Err(403)),
            ("/metrics", Err(403)),
            ("/master/state", Ok(None)),
        ] {
            assert_eq!(ask(&gate, Realm::ReadOnly, path, ""), expected, "{path}");
        }
    }
}
