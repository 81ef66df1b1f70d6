//! Signing in on the web page: a cookie that the master signs.
//!
//! Browsers cannot set a header on a WebSocket, but they send cookies with it. No script can read this cookie, and the pages of
//! other sites cannot use it.

use std::time::Duration;

use libprocess::Time;
use libprocess::http::{HeaderMap, Method, Principal, Realm, Request, Response, StatusCode, header};
use serde_json::{Value, json};

use crate::flags::Authenticator;
use crate::gate::too_many;
use crate::{Account, Gate};

/// The realm of the route that signs in. It is open to all, and knows those who are signed in.
pub const LOGIN: Realm = Realm::Of("login");

const COOKIE: &str = "mesos-session";
/// How long somebody stays signed in.
const LASTS: Duration = Duration::from_secs(12 * 3600);
/// How long an agent accepts the token with which a master asks in somebody's name.
const ASKS_WITHIN: Duration = Duration::from_secs(60);

impl Gate {
    /// Answers `/login`: `GET` tells who the client is, `POST` signs in, `DELETE` signs out.
    pub fn login(&self, request: &Request, now: Time) -> Response {
        let response = match request.method {
            Method::POST => self.sign_in(request, now),
            Method::DELETE => Response::ok().header("Set-Cookie", &set_cookie("", request, "; Max-Age=0")),
            _ => {
                let closed: Vec<_> = self.closed.keys().map(|realm| realm.name()).collect();
                let name = request.principal.as_ref().and_then(|client| client.name.as_deref());
                let by_cookie = self.by_cookie(&request.headers, now).is_some();
                Response::json(
                    json!({ "principal": name, "closed": closed, "session": by_cookie }).to_string(),
                )
            }
        };
        response.header("Cache-Control", "no-store")
    }

    /// Takes `{"principal": …, "secret": …}` or `{"token": …}`.
    fn sign_in(&self, request: &Request, now: Time) -> Response {
        // Other sites cannot send this type, and so cannot sign somebody in as somebody else.
        if request.header("Content-Type") != Some("application/json") {
            let why = "Expecting 'Content-Type' of application/json";
            return Response::text(StatusCode::UNSUPPORTED_MEDIA_TYPE, why);
        }
        let given: Value = serde_json::from_slice(&request.body).unwrap_or_default();
        let text = |name: &str| given[name].as_str().unwrap_or_default();
        let (name, ends) = match text("token") {
            "" => {
                let (name, secret) = (text("principal"), text("secret"));
                let known = || self.accounts.know(name, secret).then(|| name.to_owned());
                let client = request.peer.map(|peer| peer.ip());
                match self.accounts.admit(client, (name, secret.as_bytes()), now, known) {
                    Ok(account) => (account.filter(|_| self.people_have(Authenticator::Basic)), now + LASTS),
                    Err(wait) => return too_many("wrong secrets", wait),
                }
            }
            token => match self.key.as_ref().filter(|_| self.people_have(Authenticator::Jwt)) {
                None => return refused("Tokens are not accepted here."),
                Some(key) => match key.check(token, now) {
                    Ok(client) => (client.name.clone(), ends(&client).min(now + LASTS)),
                    Err(why) => return refused(&format!("This does not count: {why}.")),
                },
            },
        };
        let (Some(key), Some(name)) = (&self.sessions, name) else {
            return refused("There is no account with this name and this secret.");
        };
        let cookie = set_cookie(&key.of_account(&name, ends), request, "");
        tracing::info!(principal = name, peer = ?request.peer, "signed in on the web page");
        Response::json(json!({ "principal": name }).to_string()).header("Set-Cookie", &cookie)
    }

    /// Whether people can prove who they are in this way.
    fn people_have(&self, way: Authenticator) -> bool {
        let realms = [Realm::ReadOnly, Realm::ReadWrite];
        realms.iter().filter_map(|realm| self.closed.get(realm)).any(|ways| ways.contains(&way))
    }

    /// Who is signed in. Pages of the same host with another port get its cookies, too, so their requests do not count.
    pub(crate) fn by_cookie(&self, headers: &HeaderMap, now: Time) -> Option<Principal> {
        let cookie = cookie_of(headers).filter(|_| is_of_own_page(headers))?;
        self.sessions.as_ref()?.check(cookie, now).ok()
    }

    /// The header `Authorization` for a request to another daemon in the name of a client.
    pub fn authorization_for(&self, name: &str, now: Time) -> Option<String> {
        if let Some(secret) = self.accounts.secret_of(name) {
            return Some(Account { principal: name.to_owned(), secret: secret.clone() }.basic());
        }
        self.key.as_ref().map(|key| format!("Bearer {}", key.of_account(name, now + ASKS_WITHIN)))
    }
}

fn refused(why: &str) -> Response {
    // Not 401: the browser would ask for an account itself.
    Response::text(StatusCode::FORBIDDEN, why)
}

/// When a token ends.
fn ends(client: &Principal) -> Time {
    let secs = client.claims.get("exp").and_then(|secs| secs.parse().ok());
    secs.map_or(Time::EPOCH, Time::from_secs_f64)
}

fn set_cookie(value: &str, request: &Request, rest: &str) -> String {
    let is_secure = request.header("Origin").is_some_and(|origin| origin.starts_with("https:"));
    let secure = if is_secure { "; Secure" } else { "" };
    format!("{COOKIE}={value}; Path=/; HttpOnly; SameSite=Strict{secure}{rest}")
}

/// The cookie of a session. It may have expired.
pub(crate) fn cookie_of(headers: &HeaderMap) -> Option<&str> {
    let all = headers.get_all(header::COOKIE).filter_map(|cookies| cookies.to_str().ok());
    let mut each = all.flat_map(|cookies| cookies.split(';'));
    each.find_map(|cookie| cookie.trim().strip_prefix(COOKIE)?.strip_prefix('='))
}

/// Whether the page that sends the request, if any, comes from the host and port that it asks.
fn is_of_own_page(headers: &HeaderMap) -> bool {
    let Some(origin) = headers.get(header::ORIGIN) else { return true };
    let authority = origin.to_str().ok().and_then(|origin| Some(origin.split_once("://")?.1));
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    authority.zip(host).is_some_and(|(authority, host)| authority.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Accounts;
    use crate::token::Key;
    use libprocess::http::{HeaderValue, Visitor};

    fn gate() -> Gate {
        Gate {
            realms: "mesos-master",
            closed: [(Realm::ReadOnly, vec![Authenticator::Basic, Authenticator::Jwt])].into(),
            accounts: [Account::new("alice", "s")].into_iter().collect::<Accounts>(),
            key: Some(Key::new("0123456789abcdef")),
            sessions: Some(Key::random()),
            ..Gate::default()
        }
    }

    fn sign_in(gate: &Gate, body: &str, now: Time) -> Result<String, u16> {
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
            arriving: None,
            peer: None,
            principal: None,
        };
        let response = gate.login(&request, now);
        let cookie = response.headers.get(header::SET_COOKIE).ok_or(response.status.as_u16())?;
        Ok(cookie.to_str().unwrap().to_owned())
    }

    fn ask(gate: &Gate, cookie: &str, origin: &str, now: Time) -> Result<Option<String>, Response> {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, HeaderValue::from_static("m1:5050"));
        headers.insert(header::COOKIE, HeaderValue::try_from(format!("a=b; {cookie}")).unwrap());
        if !origin.is_empty() {
            headers.insert(header::ORIGIN, HeaderValue::try_from(origin).unwrap());
        }
        let visitor = Visitor {
            realm: Some(Realm::ReadOnly),
            method: &Method::GET,
            path: "/master/live",
            headers: &headers,
            peer: None,
            now,
            certificate: None,
            untrusted: None,
        };
        let guard = gate.clone().guard().unwrap();
        guard(&visitor).map(|client| client.and_then(|client| client.name))
    }

    #[test]
    fn a_cookie_counts_for_the_pages_of_its_master_until_it_ends() {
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
        let refused = ask(&gate, cookie, "", now + LASTS + Duration::from_secs(1)).unwrap_err();
        let challenge = refused.headers.get(header::WWW_AUTHENTICATE).unwrap().to_str().unwrap();
        assert_eq!((refused.status.as_u16(), challenge), (401, r#"Cookie realm="mesos-master-readonly""#));
        // That of a master with another key.
        assert!(ask(&super::tests::gate(), cookie, "", now).is_err());
    }

    #[test]
    fn somebody_signs_in_with_a_secret_or_a_token() {
        let (gate, now) = (gate(), Time::from_secs_f64(1e9));
        let token = |secs| gate.key.as_ref().unwrap().of_account("bob", now + Duration::from_secs(secs));
        let short = sign_in(&gate, &json!({ "token": token(60) }).to_string(), now).unwrap();
        let cookie = short.split(';').next().unwrap();
        assert!(ask(&gate, cookie, "", now).is_ok());
        assert!(ask(&gate, cookie, "", now + Duration::from_secs(61)).is_err(), "not longer than the token");
        for wrong in ["", "{}", r#"{"principal":"alice","secret":"x"}"#, r#"{"token":"x"}"#] {
            assert_eq!(sign_in(&gate, wrong, now), Err(403), "{wrong}");
        }
    }
}
