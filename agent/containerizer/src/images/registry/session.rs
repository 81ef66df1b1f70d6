//! Sends authenticated requests to one repository. See "Token Authentication" in the distribution project's docs.

use std::sync::{Mutex, PoisonError};

use serde::Deserialize;
use ureq::Body;
use ureq::http::{Response, StatusCode};
use url::Url;

use super::read_document;
use crate::images::error::RegistryError;
use crate::images::http::{HttpClient, Proxies, RequestError};
use crate::images::store::Store;
use crate::images::{ImageSettings, Reference, account, address, http};

/// How often one request is sent. A token that another thread has just renewed may expire, too.
const ATTEMPTS: usize = 5;

pub(super) struct RegistrySession<'a> {
    settings: &'a ImageSettings,
    /// The Docker config that came with the image.
    accounts: Option<&'a str>,
    address: &'a str,
    repository: String,
    client: HttpClient,
    /// The `Authorization` value. Locked during a renewal, so that concurrent downloads share the new token.
    authorization: Mutex<Option<String>>,
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

impl<'a> RegistrySession<'a> {
    pub(super) fn new(
        Store { settings, tenant, .. }: &'a Store,
        address: &'a str,
        reference: &Reference,
        accounts: Option<&'a str>,
    ) -> RegistrySession<'a> {
        // A mirror uses the same repository names as its registry.
        let is_hub = address::of(settings, reference).ends_with(".docker.io");
        let library = if is_hub && !reference.repository.contains('/') { "library/" } else { "" };
        // Root must not reach an address for a team that is closed to the team's own tasks.
        let owner = tenant.uid().filter(|_| !address::is_configured(settings, address));
        RegistrySession {
            settings,
            accounts,
            address,
            repository: format!("{library}{}", reference.repository),
            client: HttpClient::new(settings.stall, Proxies::from_environment().except_loopback(), owner),
            authorization: Mutex::default(),
        }
    }

    /// Returns `https://host/v2/repository`.
    pub(super) fn url(&self) -> String {
        format!("{}/v2/{}", self.address, self.repository)
    }

    /// Returns a successful response for a path in the repository. Authenticates whenever the registry asks for it.
    pub(super) fn get(&self, path: &str, headers: &[(&str, &str)]) -> Result<Response<Body>, RegistryError> {
        let lock = || self.authorization.lock().unwrap_or_else(PoisonError::into_inner);
        for _ in 0..ATTEMPTS {
            let sent = lock().clone();
            let response = self.client.get(&format!("{}/{path}", self.url()), sent.as_deref(), headers)?;
            match response.status() {
                StatusCode::OK | StatusCode::PARTIAL_CONTENT => return Ok(response),
                StatusCode::UNAUTHORIZED => {}
                // Some registries hide private repositories from anonymous clients, without a challenge.
                StatusCode::FORBIDDEN | StatusCode::NOT_FOUND if sent.is_none() => {}
                _ => return Err(error_of(&response)),
            }
            let mut current = lock();
            if *current == sent {
                let renewed = self.authenticate(&response)?;
                if renewed.is_none() || renewed == sent {
                    return Err(error_of(&response));
                }
                *current = renewed;
            }
        }
        Err(RegistryError::Unauthorized)
    }

    /// Returns the current Basic credentials. The image's credentials take precedence over the agent's.
    fn credentials(&self) -> Result<Option<String>, RegistryError> {
        let host = address::host(self.address);
        match (self.accounts.and_then(|it| account(it, host)), &self.settings.accounts) {
            (None, Some(config)) => Ok(account(&config.read().map_err(RegistryError::DockerConfig)?, host)),
            (of_image, _) => Ok(of_image),
        }
    }

    /// Returns the `Authorization` value that answers a response's challenge.
    fn authenticate(&self, response: &Response<Body>) -> Result<Option<String>, RegistryError> {
        let credentials = self.credentials()?;
        let mut challenges = response.headers().get_all("WWW-Authenticate").iter();
        let Some(challenge) = challenges.find_map(|it| after(it.to_str().ok()?, "bearer ")) else {
            return Ok(credentials);
        };
        let realm = parameter(challenge, "realm").ok_or(RegistryError::NoRealm)?;
        let mut realm = Url::parse(realm).map_err(RequestError::Url)?;
        if credentials.is_some() && self.address.starts_with("https://") && realm.scheme() != "https" {
            return Err(RegistryError::InsecureRealm);
        }
        let pull = format!("repository:{}:pull", self.repository);
        realm
            .query_pairs_mut()
            .extend_pairs(parameter(challenge, "service").map(|it| ("service", it)))
            .extend_pairs(parameter(challenge, "scope").unwrap_or(&pull).split(' ').map(|it| ("scope", it)));
        let response =
            self.client.get(realm.as_str(), credentials.as_deref(), &[("Accept", "application/json")])?;
        if http::is_transient(response.status()) {
            return Err(error_of(&response));
        }
        let body: Option<TokenResponse> = serde_json::from_slice(&read_document(response)?).ok();
        let token = body.and_then(|it| it.token.filter(|token| !token.is_empty()).or(it.access_token));
        Ok(Some(format!("Bearer {}", token.ok_or(RegistryError::NoToken)?)))
    }
}

fn error_of(response: &Response<Body>) -> RegistryError {
    match response.status() {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => RegistryError::Unauthorized,
        StatusCode::NOT_FOUND => RegistryError::NotFound,
        status => {
            let retry_after_secs = http::header(response, "Retry-After").and_then(|it| it.parse().ok());
            RegistryError::Status { status, retry_after_secs }
        }
    }
}

/// Returns what follows a lowercase word that starts the text or follows a separator, ignoring case.
fn after<'t>(text: &'t str, word: &str) -> Option<&'t str> {
    let lowercase = text.to_ascii_lowercase();
    let (at, _) =
        lowercase.match_indices(word).find(|(at, _)| *at == 0 || text[..*at].ends_with([' ', ',']))?;
    Some(&text[at + word.len()..])
}

/// Returns a parameter of a challenge, which may be quoted. See RFC 9110, section 11.2.
fn parameter<'t>(challenge: &'t str, name: &str) -> Option<&'t str> {
    let value = after(challenge, &format!("{name}="))?;
    match value.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => value.split([',', ' ']).next(),
    }
}
