//! The process-wide credentials and TLS configuration, which flags and contexts set once.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, OnceLock};

use libprocess::Tls;
use libprocess::tls::TlsError;
use mesos_api::error::ErrorCode;
use mesos_auth::token::unverified_subject;
use mesos_auth::{Account, AccountToken};
use mesos_client::HttpClient;
pub use mesos_client::Response;
use mesos_detector::HostPort;

/// The credentials that this process sends.
struct Credentials {
    principal: String,
    /// `None` when using a JSON Web Token.
    account: Option<Account>,
    /// The `Authorization` header line.
    header: String,
}

static CREDENTIALS: OnceLock<Option<Credentials>> = OnceLock::new();

/// Set if this process uses TLS.
static TLS: OnceLock<(Tls, HttpClient)> = OnceLock::new();

/// Set once the cluster is known to come from `mesos init`.
static IS_MANAGED: AtomicBool = AtomicBool::new(false);

pub(crate) fn mark_managed() {
    IS_MANAGED.store(true, Ordering::Relaxed);
}

pub(crate) fn is_known_as_managed() -> bool {
    IS_MANAGED.load(Ordering::Relaxed)
}

/// Enables TLS for all subsequent requests.
pub(crate) fn use_tls(tls: Tls) -> Result<(), TlsError> {
    let tls = Tls { rejected_servers: Some(mesos_auth::peers::AGENT_PREFIX), ..tls };
    let client = HttpClient::new().with_tls(&tls)?;
    let _ = TLS.set((tls, client));
    Ok(())
}

/// Returns the TLS configuration, for this process's libprocess nodes.
pub fn tls() -> Option<&'static Tls> {
    TLS.get().map(|(tls, _)| tls)
}

/// Returns whether a failed request may have changed something, so that it must not be repeated.
pub(crate) fn may_have_changed(method: &str, response: &Response) -> bool {
    method != "GET" && response.code() == ErrorCode::Interrupted
}

/// Returns the URL scheme of the cluster.
pub fn scheme() -> &'static str {
    if TLS.get().is_some() { "https" } else { "http" }
}

/// Sends this credential with all subsequent requests, using HTTP Basic authentication.
pub(crate) fn install_credentials(account: &Account) {
    // A command talks to one cluster, so the first credential wins.
    let _ = CREDENTIALS.set(Some(Credentials {
        principal: account.principal.clone(),
        account: Some(account.clone()),
        header: account.basic(),
    }));
}

/// Like `install_credentials`, with a bearer token. Returns `None` if the token is malformed or has no subject.
pub(crate) fn install_token(token: &str) -> Option<()> {
    // The token of a managed cluster is also a secret for drivers.
    let account = AccountToken::parse(token).map(|parsed| Account::new(parsed.account, token));
    let principal = account.as_ref().map(|it| it.principal.clone()).or_else(|| unverified_subject(token))?;
    let _ = CREDENTIALS.set(Some(Credentials { principal, account, header: format!("Bearer {token}") }));
    Some(())
}

/// Authenticates by the client certificate alone, so that a context's credential, which may have expired, is not sent.
pub(crate) fn use_certificate_only() {
    let _ = CREDENTIALS.set(None);
}

fn credentials() -> Option<&'static Credentials> {
    CREDENTIALS.get()?.as_ref()
}

/// An HTTP client with the user's credentials. Direct requests to agents must use [`HttpClient::for_agents`].
pub fn client() -> HttpClient {
    // Clones share their idle connections.
    static PLAIN: LazyLock<HttpClient> = LazyLock::new(HttpClient::new);
    let client = TLS.get().map_or(&*PLAIN, |(_, client)| client).clone();
    match credentials() {
        Some(user) => client.with_authorization(&user.header),
        None => client,
    }
}

/// Like [`client`], but reads the certificate files again.
pub fn reloaded_client() -> anyhow::Result<HttpClient> {
    Ok(match tls() {
        Some(tls) => client().with_tls(tls)?,
        None => client(),
    })
}

/// Returns the principal and secret, if that is how this process authenticates.
pub fn account() -> Option<&'static Account> {
    credentials()?.account.as_ref()
}

/// Returns the principal, if this process has credentials.
pub fn principal() -> Option<&'static str> {
    credentials().map(|it| it.principal.as_str())
}

/// Sends a request with a JSON body, which may be empty.
pub fn send(to: &HostPort, method: &str, path: &str, body: &str) -> anyhow::Result<Response> {
    client().send(to, method, path, body).map_err(crate::client::classify)
}
