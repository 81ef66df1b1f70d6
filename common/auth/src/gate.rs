//! Lets HTTP clients in: the guard of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::parts::Parts;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use libprocess::http::{Guard, HeaderMap, Principal, Realm, Response, StatusCode, Visitor, header};
use libprocess::quoted;
use serde_json::Value;

use crate::acls::ENDPOINTS;
use crate::extend;
use crate::flags::Authenticator;
use crate::limits::Limits;
use crate::session::{LOGIN, cookie_of};
use crate::token::{InvalidToken, Key};
use crate::{Accounts, Acls, Action, Rights};

/// Which routes need an account, and what accounts there are.
#[derive(Clone, Debug, Default)]
pub struct Gate {
    /// What the names of realms begin with: `mesos-master`.
    pub realms: &'static str,
    /// The realms whose routes need an account, with the ways to prove it.
    pub closed: BTreeMap<Realm, Vec<Authenticator>>,
    /// Those of the program are asked first.
    pub own: Parts<dyn extend::Authenticator>,
    /// The accounts.
    pub accounts: Accounts,
    /// Has signed the tokens that count.
    pub key: Option<Key>,
    /// Signs the cookies of people who are signed in on the web page.
    pub sessions: Option<Key>,
    /// Whether the tokens of executors count, which name no account.
    pub has_executors: bool,
    /// How many requests each client may send.
    pub limits: Option<Arc<Limits>>,
    /// Who may do what.
    pub acls: Option<Arc<Acls>>,
    /// Paths that nobody may use, with the id of the process in front.
    pub disabled: BTreeSet<String>,
}

impl Gate {
    /// The guard for a node. `None` if everything is open to all.
    pub fn guard(self) -> Option<Guard> {
        if self.closed.is_empty() && self.acls.is_none() && self.disabled.is_empty() && self.limits.is_none()
        {
            return None;
        }
        Some(Arc::new(move |visitor| self.check(visitor)))
    }

    /// What a client may do.
    pub fn rights(&self, client: Option<Principal>) -> Rights {
        Rights::new(self.acls.clone(), client)
    }

    /// Whether a client may use the routes of a realm, for routes that decide that themselves.
    pub fn lets_in(&self, realm: Realm, client: Option<&Principal>) -> bool {
        client.is_some() || !self.closed.contains_key(&realm)
    }

    /// Whether routes of this realm serve peers outside the trusted networks. Only a realm that demands an account does, and the
    /// public routes that lead to one, such as the web UI and `/login`.
    fn serves_untrusted(&self, realm: Option<Realm>) -> bool {
        match realm {
            None => !self.closed.is_empty(),
            // `/live` shows the cluster to anonymous clients unless reading needs an account.
            Some(LOGIN) => self.closed.contains_key(&Realm::ReadOnly),
            Some(realm) => self.closed.contains_key(&realm),
        }
    }

    fn check(&self, visitor: &Visitor<'_>) -> Result<Option<Principal>, Response> {
        if let Some(why) = visitor.untrusted.filter(|_| !self.serves_untrusted(visitor.realm)) {
            return Err(libprocess::access::refusal(why));
        }
        let path = visitor.path.trim_end_matches('/');
        if self.disabled.contains(path) {
            let why = format!("Endpoint '{}' is disabled", quoted(path));
            return Err(Response::text(StatusCode::FORBIDDEN, why));
        }
        let Some(realm) = visitor.realm else { return Ok(None) };
        let own = || {
            let by_connection = self.by_program(visitor).or_else(|| self.by_certificate(visitor));
            by_connection.or_else(|| self.by_session(visitor))
        };
        let identified = match self.closed.get(&realm) {
            None if realm == LOGIN => {
                let ways = self.closed.get(&Realm::ReadOnly).or_else(|| self.closed.get(&Realm::ReadWrite));
                Ok(own().or_else(|| self.identify(visitor, ways?).ok()))
            }
            None => Ok(None),
            Some(ways) => match own() {
                Some(client) => Ok(Some(client)),
                None => self.identify(visitor, ways).map(Some).map_err(|why| match why {
                    Unidentified::Guesses(wait) => too_many("wrong secrets", wait),
                    Unidentified::Stranger => self.challenge(visitor.headers, realm, ways, None),
                    Unidentified::Token(why) => self.challenge(visitor.headers, realm, ways, Some(why)),
                }),
            },
        };
        if let Some(limits) = &self.limits {
            // Who guesses secrets is a stranger, and shares the limit of all strangers.
            let name = identified.as_ref().ok().and_then(|client| client.as_ref()?.name.as_deref());
            limits.admit(name, visitor.now).map_err(|wait| too_many("requests", wait))?;
        }
        let principal = identified?;
        if let Some(endpoint) = endpoint(visitor.path)
            && !self.rights(principal.clone()).allow(Action::GetEndpoint, Some(endpoint))
        {
            return Err(forbidden());
        }
        if shows_all(path) {
            let rights = self.rights(principal.clone());
            if !VIEWS.iter().all(|view| rights.allow_all(*view)) {
                return Err(forbidden());
            }
        }
        Ok(principal)
    }

    /// The client.
    fn identify(&self, visitor: &Visitor<'_>, ways: &[Authenticator]) -> Result<Principal, Unidentified> {
        let value = visitor.headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let (scheme, proof) = value.and_then(|value| value.split_once(' ')).ok_or(Unidentified::Stranger)?;
        let way = ways.iter().find(|way| scheme.eq_ignore_ascii_case(way.scheme()));
        let way = way.ok_or(Unidentified::Stranger)?;
        match (way, &self.key) {
            (Authenticator::Basic, _) => self.by_secret(proof.trim(), visitor),
            (Authenticator::Jwt, None) => Err(Unidentified::Stranger),
            (Authenticator::Jwt, Some(key)) => match key.check(proof.trim(), visitor.now) {
                Ok(client) if client.name.is_none() && !self.has_executors => {
                    Err(Unidentified::Token(InvalidToken::Nameless))
                }
                checked => checked.map_err(Unidentified::Token),
            },
        }
    }

    fn by_program(&self, visitor: &Visitor<'_>) -> Option<Principal> {
        let name = self.own.ask(|own| own.identify(visitor)).flatten().flatten().next()?;
        Some(Principal { name: Some(name), ..Principal::default() })
    }

    /// The account that the client's certificate names. It does not count for who tries to be somebody else. Without an account
    /// the name does not count either: the authority may be that of a whole company.
    fn by_certificate(&self, visitor: &Visitor<'_>) -> Option<Principal> {
        let name = visitor.certificate.filter(|_| !visitor.headers.contains_key(header::AUTHORIZATION))?;
        self.accounts.secret_of(name)?;
        Some(Principal { name: Some(name.to_owned()), ..Principal::default() })
    }

    /// The account that is signed in on the web page. It does not count for the APIs of schedulers and executors.
    fn by_session(&self, visitor: &Visitor<'_>) -> Option<Principal> {
        let is_for_people = matches!(visitor.realm, Some(Realm::ReadOnly | Realm::ReadWrite | LOGIN));
        let counts = is_for_people && !visitor.headers.contains_key(header::AUTHORIZATION);
        self.by_cookie(visitor.headers, visitor.now).filter(|_| counts)
    }

    /// By HTTP Basic.
    fn by_secret(&self, encoded: &str, visitor: &Visitor<'_>) -> Result<Principal, Unidentified> {
        let decoded = STANDARD.decode(encoded).ok().and_then(|it| String::from_utf8(it).ok());
        let account = decoded.as_deref().and_then(|it| it.split_once(':'));
        let (name, secret) = account.ok_or(Unidentified::Stranger)?;
        let known = || self.accounts.know(name, secret).then(|| name.to_owned());
        let client = visitor.peer.map(|peer| peer.ip());
        match self.accounts.admit(client, (name, secret.as_bytes()), visitor.now, known) {
            Ok(Some(name)) => Ok(Principal { name: Some(name), ..Principal::default() }),
            Ok(None) => Err(Unidentified::Stranger),
            Err(wait) => Err(Unidentified::Guesses(wait)),
        }
    }

    fn challenge(
        &self,
        headers: &HeaderMap,
        realm: Realm,
        ways: &[Authenticator],
        why: Option<InvalidToken>,
    ) -> Response {
        if cookie_of(headers).is_some() {
            // The page asks to sign in again. At other challenges the browser would ask as well.
            let challenge = format!("Cookie realm=\"{}-{}\"", self.realms, realm.name());
            let why = "401 Unauthorized: the session has ended.";
            return Response::text(StatusCode::UNAUTHORIZED, why).header("WWW-Authenticate", &challenge);
        }
        let challenge = |way: &Authenticator| {
            let challenge = format!("{} realm=\"{}-{}\"", way.scheme(), self.realms, realm.name());
            match why.filter(|_| *way == Authenticator::Jwt) {
                None => challenge,
                Some(why) => format!("{challenge}, error=\"invalid_token\", error_description=\"{why}\""),
            }
        };
        let challenges: Vec<_> = ways.iter().map(challenge).collect();
        let text = why.map_or("401 Unauthorized.".to_owned(), |why| format!("401 Unauthorized: {why}."));
        let response = Response::text(StatusCode::UNAUTHORIZED, text);
        // The program may have ways of its own, for which there is no challenge.
        if challenges.is_empty() {
            response
        } else {
            response.header("WWW-Authenticate", &challenges.join(", "))
        }
    }
}

/// Why a client is not let in.
enum Unidentified {
    /// It has no account.
    Stranger,
    /// Its token does not count.
    Token(InvalidToken),
    /// It has tried too many wrong secrets, and has to wait.
    Guesses(Duration),
}

pub(crate) fn too_many(what: &str, wait: Duration) -> Response {
    // The header has whole seconds.
    let secs = wait.as_secs_f64().ceil();
    let why = format!("Too many {what}. The next request is taken in {secs} s.");
    Response::text(StatusCode::TOO_MANY_REQUESTS, why).header("Retry-After", &secs.to_string())
}

/// Reads the value of `--firewall_rules`: `{"disabled_endpoints":{"paths":["/state"]}}`. A path without a process is that of
/// `delegate`, or of one that every node has.
///
/// # Errors
/// Says what is wrong with it.
pub fn disabled(rules: &str, delegate: &str) -> Result<BTreeSet<String>, String> {
    let rules: Value = serde_json::from_str(rules).map_err(|error| format!("it is not JSON: {error}"))?;
    let paths = &rules["disabled_endpoints"]["paths"];
    let paths = paths.as_array().ok_or(r#"expected {"disabled_endpoints":{"paths":["/state"]}}"#)?;
    let mut disabled = BTreeSet::new();
    for path in paths {
        let path = path.as_str().filter(|path| path.starts_with('/'));
        let path = path.ok_or("each path is a text that begins with a slash")?.trim_end_matches('/');
        // The guard sees the route that answers, not its old name.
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

/// The answer to a client that may not do what it wants.
pub fn forbidden() -> Response {
    Response::text(StatusCode::FORBIDDEN, "403 Forbidden.")
}

/// The endpoint of a path, as `get_endpoints` names it.
fn endpoint(path: &str) -> Option<&'static str> {
    let path = path.trim_end_matches('/');
    // The same figures, for Prometheus.
    if path == "/metrics" {
        return Some("/metrics/snapshot");
    }
    let below = path.trim_start_matches('/').split_once('/').map_or("", |(_, below)| below);
    ENDPOINTS.into_iter().find(|endpoint| *endpoint == path || endpoint.trim_start_matches('/') == below)
}

/// What a client has to see all of, for the endpoints that leave nothing out.
const VIEWS: [Action; 3] = [Action::ViewRole, Action::ViewFramework, Action::GetQuota];

/// Whether this is an endpoint of the allocator or the registrar. They know no rights.
fn shows_all(path: &str) -> bool {
    path.starts_with("/allocator/") || path.starts_with("/registrar") && path.ends_with("/registry")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Account;
    use libprocess::Time;
    use libprocess::http::{HeaderValue, Method};

    fn ask(gate: &Gate, realm: Realm, path: &str, authorization: &str) -> Result<Option<String>, u16> {
        ask_with(gate, realm, path, authorization, None)
    }

    fn ask_with(
        gate: &Gate,
        realm: Realm,
        path: &str,
        authorization: &str,
        certificate: Option<&str>,
    ) -> Result<Option<String>, u16> {
        let mut headers = HeaderMap::new();
        if !authorization.is_empty() {
            headers.insert(header::AUTHORIZATION, HeaderValue::from_str(authorization).unwrap());
        }
        let visitor = Visitor {
            realm: Some(realm),
            method: &Method::GET,
            path,
            headers: &headers,
            peer: None,
            now: Time::from_secs_f64(1e9),
            certificate,
            untrusted: None,
        };
        gate.check(&visitor).map(|it| it.and_then(|it| it.name)).map_err(|refused| refused.status.as_u16())
    }

    #[test]
    fn only_accounts_come_into_closed_realms() {
        let gate = Gate {
            realms: "mesos-master",
            closed: [(Realm::ReadWrite, vec![Authenticator::Basic])].into(),
            accounts: [Account::new("a", "s:x")].into_iter().collect(),
            ..Gate::default()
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
            let gate = Gate {
                closed: closed.iter().map(|realm| (*realm, vec![Authenticator::Basic])).collect(),
                accounts: [Account::new("a", "s")].into_iter().collect(),
                ..Gate::default()
            };
            let served = realms.map(|realm| {
                let visitor = Visitor {
                    realm,
                    method: &Method::GET,
                    path: "/master/x",
                    headers: &headers,
                    peer: None,
                    now: Time::from_secs_f64(1e9),
                    certificate: None,
                    untrusted: Some("another machine"),
                };
                gate.check(&visitor).is_ok()
            });
            assert_eq!(served, expected, "{closed:?}");
        }
    }

    #[test]
    fn each_realm_has_its_own_ways_to_prove_an_account() {
        let key = Key::new("0123456789abcdef");
        let both = vec![Authenticator::Basic, Authenticator::Jwt];
        let gate = Gate {
            closed: [(Realm::ReadWrite, both), (Realm::ReadOnly, vec![Authenticator::Basic])].into(),
            accounts: [Account::new("a", "s")].into_iter().collect(),
            key: Some(key.clone()),
            ..Gate::default()
        };
        let basic = Account::new("a", "s").basic();
        let person = format!("Bearer {}", key.of_account("b", Time::from_secs_f64(2e9)));
        let old = format!("Bearer {}", key.of_account("b", Time::from_secs_f64(1e8)));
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
        let gate = Gate { has_executors: true, ..gate };
        assert_eq!(ask(&gate, Realm::ReadWrite, "/slave(1)/api/v1", &executor), Ok(None));
    }

    #[test]
    fn who_asks_too_often_is_told_to_wait() {
        let limits = Limits::parse(r#"{"aggregate_default_qps":2}"#).unwrap();
        let gate = Gate { limits: Some(Arc::new(limits)), ..Gate::default() };
        let asked: Vec<_> = (0..3).map(|_| ask(&gate, Realm::ReadOnly, "/master/state", "")).collect();
        assert_eq!(asked, [Ok(None), Ok(None), Err(429)]);
    }

    #[test]
    fn who_guesses_secrets_is_told_to_wait_even_if_one_is_right() {
        let gate = Gate {
            closed: [(Realm::ReadWrite, vec![Authenticator::Basic])].into(),
            accounts: [Account::new("a", "17")].into_iter().collect(),
            ..Gate::default()
        };
        let ask = |secret: u32, secs: f64| {
            let headers = [(header::AUTHORIZATION, Account::new("a", secret.to_string()).basic())];
            let headers = headers.map(|(name, value)| (name, HeaderValue::from_str(&value).unwrap()));
            let visitor = Visitor {
                realm: Some(Realm::ReadWrite),
                method: &Method::POST,
                path: "/master/api/v1",
                headers: &headers.into_iter().collect(),
                peer: Some(([10, 0, 0, 1], 9).into()),
                now: Time::from_secs_f64(secs),
                certificate: None,
                untrusted: None,
            };
            gate.check(&visitor).map(drop).map_err(|refused| refused.status.as_u16())
        };
        assert!((100..120).all(|secret| ask(secret, 1e9) == Err(401)));
        assert_eq!((ask(17, 1e9), ask(17, 1e9 + 10.0)), (Err(429), Ok(())));
    }

    #[test]
    fn nobody_may_use_a_disabled_endpoint() {
        let disabled =
            disabled(r#"{"disabled_endpoints":{"paths":["/state","/metrics/snapshot"]}}"#, "master");
        let gate = Gate { disabled: disabled.unwrap(), ..Gate::default() };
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
    fn endpoints_without_an_action_of_their_own_are_in_the_lists() {
        let acls = r#"{"get_endpoints":[{"principals":{"type":"ANY"},"paths":{"values":["/containers"]}},
                                        {"principals":{"type":"ANY"},"paths":{"type":"NONE"}}]}"#;
        let acls = Some(Arc::new(Acls::read(acls).unwrap()));
        let gate = Gate { acls, ..Gate::default() };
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
