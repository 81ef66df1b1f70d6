//! Web UI login sessions, stored in a cookie that the master signs.
//!
//! Browsers cannot set headers on a WebSocket request, but they do send cookies. The cookie is `HttpOnly` and
//! `SameSite=Strict`, so scripts cannot read it and other sites cannot use it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use libprocess::Time;
use libprocess::http::{HeaderMap, Method, Principal, Realm, Request, Response, StatusCode, header};
use parking_lot::RwLock;
use serde_json::json;
use uuid::Uuid;

use crate::directory::accounts::SignIn;
use crate::gate::Authenticator;
use crate::refusals::too_many;
use crate::token::{Key, unverified_subject};
use crate::{Account, AccountToken, Accounts, AuthPolicy};

/// The realm of the login route. Authentication is optional: anonymous clients are served, and logged-in
/// clients are identified.
pub const LOGIN: Realm = Realm::Of("login");

const COOKIE: &str = "mesos-session";
/// Lifetime of a session.
pub const SESSION_LIFETIME: Duration = Duration::from_hours(12);
/// Lifetime of the token with which a master calls an agent on a user's behalf.
const RELAY_TOKEN_LIFETIME: Duration = Duration::from_secs(60);
/// The maximum number of signed-out sessions that a master remembers.
const SIGNED_OUT_MAX: usize = 100_000;

/// Signs and verifies the cookies of principals that are not in the directory. Clones share the signed-out sessions.
#[derive(Clone, Debug)]
pub struct Sessions {
    key: Key,
    /// The expiry time and ID of each signed-out session.
    signed_out: Arc<RwLock<BTreeSet<(Time, String)>>>,
}

impl Sessions {
    /// Creates sessions whose cookies are signed with `key`.
    pub fn new(key: Key) -> Sessions {
        Sessions { key, signed_out: Arc::default() }
    }

    /// The key depends on the account's secret, so changing or removing the secret invalidates the account's cookies.
    fn key_of(&self, name: &str, accounts: &Accounts) -> Key {
        self.key.for_purpose(&accounts.secret_of(name).map(|secret| secret.0).unwrap_or_default())
    }

    fn issue(&self, name: &str, expires: Time, accounts: &Accounts) -> String {
        let claims =
            json!({ "sub": name, "exp": expires.as_secs_f64() as u64, "jti": Uuid::new_v4().to_string() });
        self.key_of(name, accounts).sign(&claims.to_string())
    }

    fn check(&self, cookie: &str, wall_time: Time, accounts: &Accounts) -> Option<Principal> {
        let client = self.key_of(&unverified_subject(cookie)?, accounts).check(cookie, wall_time).ok()?;
        let session = (expires(&client), client.claims.get("jti")?.clone());
        let signed_out = self.signed_out.read();
        // A full table has forgotten the sessions before its first entry, so none of them is trusted.
        let is_forgotten = signed_out.len() >= SIGNED_OUT_MAX && signed_out.first() > Some(&session);
        (!is_forgotten && !signed_out.contains(&session)).then_some(client)
    }

    fn sign_out(&self, client: &Principal) {
        let mut signed_out = self.signed_out.write();
        signed_out.extend(client.claims.get("jti").map(|id| (expires(client), id.clone())));
        if signed_out.len() > SIGNED_OUT_MAX {
            signed_out.pop_first();
        }
    }
}

impl AuthPolicy {
    /// Serves `/login`: `GET` returns the client's identity, `POST` logs in, and `DELETE` logs out.
    pub fn login(&self, request: &Request, now: Time, wall_time: Time) -> Response {
        let response = match request.method {
            Method::POST => self.sign_in(request, now, wall_time),
            Method::DELETE => {
                if let Some((sessions, client)) =
                    self.sessions.as_ref().zip(self.by_cookie(&request.headers, wall_time))
                {
                    sessions.sign_out(&client);
                }
                Response::ok().header("Set-Cookie", &set_cookie("", is_https(request), "; Max-Age=0"))
            }
            _ => {
                let closed: Vec<_> = self.closed.keys().map(|realm| realm.name()).collect();
                let name = request.principal.as_ref().and_then(|client| client.name.as_deref());
                let by_cookie = self.by_cookie(&request.headers, wall_time).is_some();
                Response::json(
                    json!({ "principal": name, "closed": closed, "session": by_cookie }).to_string(),
                )
            }
        };
        response.header("Cache-Control", "no-store")
    }

    /// Accepts `{"principal": …, "secret": …}` or `{"token": …}`.
    fn sign_in(&self, request: &Request, now: Time, wall_time: Time) -> Response {
        let given = match sign_in_body(request) {
            Ok(given) => given,
            Err(response) => return response,
        };
        let (name, expires) = match given.token.as_str() {
            "" => {
                let (name, secret) = (given.principal.as_str(), given.secret.as_str());
                let known = || self.accounts.verify(name, secret).then(|| name.to_owned());
                let client = request.peer.map(|peer| peer.ip());
                match self.accounts.admit(client, (name, secret.as_bytes()), now, known) {
                    Ok(account) => (
                        account.filter(|_| self.operators_may_use(Authenticator::Basic)),
                        wall_time + SESSION_LIFETIME,
                    ),
                    Err(wait) => return too_many("wrong secrets", wait),
                }
            }
            token => match self.key.as_ref().filter(|_| self.operators_may_use(Authenticator::Jwt)) {
                None => return refused("Token authentication is not enabled."),
                Some(key) => match key.check(token, wall_time) {
                    Ok(client) => (client.name.clone(), expires(&client).min(wall_time + SESSION_LIFETIME)),
                    Err(why) => return refused(&format!("Invalid token: {why}.")),
                },
            },
        };
        let (Some(sessions), Some(name)) = (&self.sessions, name) else {
            return refused("Invalid principal or secret.");
        };
        tracing::info!(principal = name, peer = ?request.peer, "signed in to the web UI");
        signed_in(&name, &sessions.issue(&name, expires, &self.accounts), is_https(request))
    }

    /// Returns true if an operator realm accepts this scheme.
    fn operators_may_use(&self, authenticator: Authenticator) -> bool {
        let realms = [Realm::ReadOnly, Realm::ReadWrite];
        realms
            .iter()
            .filter_map(|realm| self.closed.get(realm))
            .any(|schemes| schemes.contains(&authenticator))
    }

    /// Returns the session's principal. Cookies are shared between the ports of a host, so cross-origin
    /// requests are rejected.
    pub(crate) fn by_cookie(&self, headers: &HeaderMap, wall_time: Time) -> Option<Principal> {
        let cookie = cookie_of(headers).filter(|_| is_same_origin(headers))?;
        match (&self.managed, AccountToken::parse(cookie)) {
            (Some(managed), Some(token)) => managed.directory.get().check_token(&token, wall_time).ok(),
            _ => self.sessions.as_ref()?.check(cookie, wall_time, &self.accounts),
        }
    }

    /// Returns the `Authorization` header for calling another daemon on behalf of `name`. `None` if there is
    /// neither an account nor a token key.
    pub fn authorization_for(&self, name: &str, wall_time: Time) -> Option<String> {
        if let Some(secret) = self.accounts.secret_of(name) {
            return Some(Account { principal: name.to_owned(), secret }.basic());
        }
        self.key
            .as_ref()
            .map(|key| format!("Bearer {}", key.account_token(name, wall_time + RELAY_TOKEN_LIFETIME)))
    }
}

fn refused(why: &str) -> Response {
    // Not 401, which would open the browser's own login prompt.
    Response::text(StatusCode::FORBIDDEN, why)
}

/// Returns the token's expiry time.
fn expires(client: &Principal) -> Time {
    let secs = client.claims.get("exp").and_then(|secs| secs.parse().ok());
    secs.map_or(Time::EPOCH, Time::from_secs_f64)
}

/// Parses the body of `POST /login`. A malformed body has empty credentials.
///
/// # Errors
///
/// Returns a 415 response unless the body is JSON. That prevents login CSRF, because other sites cannot send JSON.
pub fn sign_in_body(request: &Request) -> Result<SignIn, Response> {
    if request.header("Content-Type") != Some("application/json") {
        return Err(Response::text(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "Expecting 'Content-Type' of application/json",
        ));
    }
    Ok(serde_json::from_slice(&request.body).unwrap_or_default())
}

/// Returns the response that sets a session cookie. With `is_secure`, browsers send the cookie only over TLS.
pub fn signed_in(name: &str, cookie: &str, is_secure: bool) -> Response {
    Response::json(json!({ "principal": name }).to_string())
        .header("Set-Cookie", &set_cookie(cookie, is_secure, ""))
        .header("Cache-Control", "no-store")
}

fn is_https(request: &Request) -> bool {
    request.header("Origin").is_some_and(|origin| origin.starts_with("https:"))
}

fn set_cookie(value: &str, is_secure: bool, rest: &str) -> String {
    let secure = if is_secure { "; Secure" } else { "" };
    format!("{COOKIE}={value}; Path=/; HttpOnly; SameSite=Strict{secure}{rest}")
}

/// Returns the session cookie without verifying it.
pub(crate) fn cookie_of(headers: &HeaderMap) -> Option<&str> {
    let all = headers.get_all(header::COOKIE).filter_map(|cookies| cookies.to_str().ok());
    let mut each = all.flat_map(|cookies| cookies.split(';'));
    each.find_map(|cookie| cookie.trim().strip_prefix(COOKIE)?.strip_prefix('='))
}

/// Returns true if the request has no `Origin`, or its `Origin` matches its `Host`.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let Some(origin) = headers.get(header::ORIGIN) else { return true };
    let authority = origin.to_str().ok().and_then(|origin| Some(origin.split_once("://")?.1));
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    authority.zip(host).is_some_and(|(authority, host)| authority.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use libprocess::http::{HeaderValue, RequestInfo};

    use super::*;

    fn gate() -> AuthPolicy {
        AuthPolicy {
            realms: "mesos-master",
            closed: [(Realm::ReadOnly, vec![Authenticator::Basic, Authenticator::Jwt])].into(),
            accounts: [Account::new("alice", "s")].into_iter().collect::<Accounts>(),
            key: Some(Key::new("0123456789abcdef")),
            sessions: Some(Sessions::new(Key::random())),
            ..AuthPolicy::default()
        }
    }

    fn sign_in(gate: &AuthPolicy, body: &str, now: Time) -> Result<String, u16> {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(header::ORIGIN, HeaderValue::from_static("https://m1:5050"));
        let request = Request {
            method: Method::POST,
            path: "/login".into(),
            rest: Vec::new(),
            query_string: String::new(),
            query: Default::default(),
            headers,
            body: body.to_owned().into(),
            incoming: None,
            peer_uid: None,
            peer: None,
            principal: None,
        };
        let response = gate.login(&request, Time::EPOCH, now);
        let cookie = response.headers.get(header::SET_COOKIE).ok_or(response.status.as_u16())?;
        Ok(cookie.to_str().unwrap().to_owned())
    }

    fn ask(gate: &AuthPolicy, cookie: &str, origin: &str, now: Time) -> Result<Option<String>, Response> {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, HeaderValue::from_static("m1:5050"));
        headers.insert(header::COOKIE, HeaderValue::try_from(format!("a=b; {cookie}")).unwrap());
        if !origin.is_empty() {
            headers.insert(header::ORIGIN, HeaderValue::try_from(origin).unwrap());
        }
        let request = RequestInfo {
            is_authorized_by_route: true,
            realm: Some(Realm::ReadOnly),
            method: &Method::GET,
            path: "/master/live",
            headers: &headers,
            peer: None,
            now: Time::EPOCH,
            wall_time: now,
            certificate: None,
            untrusted: None,
            recheck: false,
        };
        let guard = gate.clone().guard().unwrap();
        guard(&request).map(|client| client.and_then(|client| client.name))
    }

    #[test]
    fn cookie_is_valid_for_its_origin_until_it_expires() {
        let (gate, now) = (gate(), Time::from_secs_f64(1e9));
        let set = sign_in(&gate, r#"{"principal":"alice","secret":"s"}"#, now).unwrap();
        for part in ["; HttpOnly", "; SameSite=Strict", "; Secure"] {
            assert!(set.contains(part), "{set}");
        }
        let cookie = set.split(';').next().unwrap();
        let name = |origin, now| ask(&gate, cookie, origin, now).ok().flatten();
        assert_eq!(name("", now).as_deref(), Some("alice"));
        assert_eq!(name("http://m1:5050", now).as_deref(), Some("alice"));
        assert_eq!(name("http://m1:31000", now), None, "the page of a task on the master's machine");
        let refused = ask(&gate, cookie, "", now + SESSION_LIFETIME + Duration::from_secs(1)).unwrap_err();
        let challenge = refused.headers.get(header::WWW_AUTHENTICATE).unwrap().to_str().unwrap();
        assert_eq!((refused.status.as_u16(), challenge), (401, r#"Cookie realm="mesos-master-readonly""#));
        // A master with a different key rejects the cookie.
        assert!(ask(&super::tests::gate(), cookie, "", now).is_err());
    }

    #[test]
    fn cookie_is_revoked_by_signing_out_or_by_a_change_of_the_account() {
        let (sessions, accounts, now) =
            (Sessions::new(Key::random()), gate().accounts, Time::from_secs_f64(1e9));
        let [first, second] = [(); 2].map(|()| sessions.issue("alice", now + SESSION_LIFETIME, &accounts));
        sessions.sign_out(&sessions.check(&first, now, &accounts).unwrap());
        assert_eq!(sessions.check(&first, now, &accounts), None);
        assert!(sessions.check(&second, now, &accounts).is_some());
        for changed in [Accounts::default(), Accounts::from_iter([Account::new("alice", "new")])] {
            assert_eq!(sessions.check(&second, now, &changed), None);
        }
    }

    #[test]
    fn login_accepts_a_secret_or_a_token() {
        let (gate, now) = (gate(), Time::from_secs_f64(1e9));
        let token = |secs| gate.key.as_ref().unwrap().account_token("bob", now + Duration::from_secs(secs));
        let short = sign_in(&gate, &json!({ "token": token(60) }).to_string(), now).unwrap();
        let cookie = short.split(';').next().unwrap();
        assert!(ask(&gate, cookie, "", now).is_ok());
        assert!(ask(&gate, cookie, "", now + Duration::from_secs(61)).is_err(), "not longer than the token");
        for wrong in ["", "{}", r#"{"principal":"alice","secret":"x"}"#, r#"{"token":"x"}"#] {
            assert_eq!(sign_in(&gate, wrong, now), Err(403), "{wrong}");
        }
    }
}
