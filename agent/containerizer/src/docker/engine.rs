//! The API of a Docker engine.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use ureq::http::Response;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::{Agent, Body};

use super::socket::UnixSocket;

/// The versions of the API that this client speaks, each a major and a minor number.
const OLDEST: (u32, u32) = (1, 25);
const NEWEST: (u32, u32) = (1, 41);
/// How long the engine may take for most things.
const ANSWER_TIME: Duration = Duration::from_secs(60);
const DOCUMENT_MAX: u64 = 8 << 20;

/// Why the engine did not do something.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EngineError {
    #[error("no Docker engine answers at `{socket}` to {what}")]
    NoAnswer { socket: PathBuf, what: String, source: Box<ureq::Error> },
    #[error("the Docker engine could not {what}: {message}")]
    Refused { what: String, status: u16, message: String },
    #[error("the Docker engine speaks version {0} of its API, and 1.25 or a later one is needed")]
    Version(String),
}

impl EngineError {
    /// There is no such container or image.
    pub(super) fn is_missing(&self) -> bool {
        matches!(self, EngineError::Refused { status: 404, .. })
    }

    /// The container does not run.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, EngineError::Refused { status: 409, .. })
    }
}

/// Something that the engine shall do.
pub(super) struct Call<'a> {
    /// Completes "the engine could not …".
    pub(super) what: &'a str,
    pub(super) path: String,
    pub(super) query: &'a [(&'a str, &'a str)],
    pub(super) body: Value,
    /// For a registry, encoded.
    pub(super) account: Option<String>,
    /// `None` if it may take any time.
    pub(super) timeout: Option<Duration>,
}

impl<'a> Call<'a> {
    pub(super) fn new(what: &'a str, path: impl Into<String>) -> Call<'a> {
        let timeout = Some(ANSWER_TIME);
        Call { what, path: path.into(), query: &[], body: Value::Null, account: None, timeout }
    }
}

/// The client of an engine. All methods block.
#[derive(Debug, Clone)]
pub(crate) struct Engine {
    socket: PathBuf,
    client: Agent,
    /// The version of the API, as it is in paths.
    version: String,
}

impl Engine {
    /// Agrees on a version of the API.
    pub(crate) fn connect(socket: &Path) -> Result<Engine, EngineError> {
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .max_idle_connections(0)
            .max_redirects(0)
            .build();
        let client = Agent::with_parts(config, UnixSocket(socket.to_owned()), DefaultResolver::default());
        let mut engine = Engine { socket: socket.to_owned(), client, version: String::new() };
        let about = engine.get("say its version", "/version", &[])?;
        let text = |name: &str| about[name].as_str().unwrap_or_default().to_owned();
        let [oldest, newest] = ["MinAPIVersion", "ApiVersion"].map(text);
        let version = common(parse(&oldest).unwrap_or(OLDEST), parse(&newest).unwrap_or_default());
        let (major, minor) = version.ok_or(EngineError::Version(newest))?;
        engine.version = format!("/v{major}.{minor}");
        Ok(engine)
    }

    fn uri(&self, path: &str) -> String {
        // The name of the host does not matter, but it must not have to be looked up.
        format!("http://127.0.0.1{}{path}", self.version)
    }

    fn checked(
        &self,
        what: &str,
        answer: Result<Response<Body>, ureq::Error>,
    ) -> Result<Response<Body>, EngineError> {
        let mut answer = answer.map_err(|source| self.no_answer(what, source))?;
        let status = answer.status().as_u16();
        if status < 400 {
            return Ok(answer);
        }
        let text = answer.body_mut().with_config().limit(DOCUMENT_MAX).read_to_string().unwrap_or_default();
        let reason: Option<Value> = serde_json::from_str(&text).ok();
        let message = reason.and_then(|it| it["message"].as_str().map(str::to_owned)).unwrap_or(text);
        Err(EngineError::Refused { what: what.to_owned(), status, message })
    }

    fn no_answer(&self, what: &str, source: ureq::Error) -> EngineError {
        EngineError::NoAnswer { socket: self.socket.clone(), what: what.to_owned(), source: Box::new(source) }
    }

    fn document(&self, what: &str, mut answer: Response<Body>) -> Result<Value, EngineError> {
        let read = answer.body_mut().with_config().limit(DOCUMENT_MAX).read_to_vec();
        let text = read.map_err(|source| self.no_answer(what, source))?;
        Ok(serde_json::from_slice(&text).unwrap_or_default())
    }

    /// Gets a document. `what` is that of a [`Call`].
    pub(super) fn get(&self, what: &str, path: &str, query: &[(&str, &str)]) -> Result<Value, EngineError> {
        let request = self.client.get(self.uri(path)).query_pairs(query.iter().copied());
        let answer = request.config().timeout_global(Some(ANSWER_TIME)).build().call();
        self.document(what, self.checked(what, answer)?)
    }

    /// Tells the engine to do something, and returns what it answers.
    pub(super) fn post(&self, call: &Call<'_>) -> Result<Value, EngineError> {
        self.document(call.what, self.checked(call.what, self.request(call))?)
    }

    /// The same, for an answer that comes while something is done.
    pub(super) fn stream(&self, call: &Call<'_>) -> Result<impl Read + use<>, EngineError> {
        Ok(self.checked(call.what, self.request(call))?.into_body().into_reader())
    }

    fn request(&self, call: &Call<'_>) -> Result<Response<Body>, ureq::Error> {
        let mut request = self.client.post(self.uri(&call.path)).query_pairs(call.query.iter().copied());
        if let Some(account) = &call.account {
            request = request.header("X-Registry-Auth", account);
        }
        let request = request.config().timeout_global(call.timeout).build();
        match &call.body {
            Value::Null => request.send_empty(),
            body => request.content_type("application/json").send(body.to_string()),
        }
    }

    pub(super) fn delete(&self, what: &str, path: &str, query: &[(&str, &str)]) -> Result<(), EngineError> {
        let request = self.client.delete(self.uri(path)).query_pairs(query.iter().copied());
        let answer = request.config().timeout_global(Some(ANSWER_TIME)).build().call();
        self.checked(what, answer).map(drop)
    }
}

fn parse(version: &str) -> Option<(u32, u32)> {
    let (major, minor) = version.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

/// The newest version that both can speak. Engines keep what this client needs in later versions, too, so it follows an
/// engine that has dropped the older ones.
fn common(oldest: (u32, u32), newest: (u32, u32)) -> Option<(u32, u32)> {
    let version = NEWEST.min(newest).max(oldest);
    (version >= OLDEST && version <= newest).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_common_version_is_spoken() {
        assert_eq!(common((1, 12), (1, 41)), Some((1, 41)));
        assert_eq!(common((1, 12), (1, 30)), Some((1, 30)));
        assert_eq!(common((1, 44), (1, 52)), Some((1, 44)));
        assert_eq!(common((1, 12), (1, 24)), None);
        assert_eq!((parse("1.41"), parse("?")), (Some((1, 41)), None));
    }
}
