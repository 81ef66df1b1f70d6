//! Pulls images over the Docker Registry HTTP API V2. See the OCI distribution spec.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::Deserialize;
use serde_json::Value;
use ureq::http::{Response, StatusCode};

use super::error::{PullError, RegistryError};
use super::manifest::{Descriptor, ImageConfig, Manifest};
use super::progress::Progress;
use super::reference::Reference;
use super::store::Store;
use super::stream::BlobStream;
use super::{ImageSettings, address, layer};
use crate::digest::{hash_of, name_of};
use crate::fetcher::download;

const MANIFESTS: &str = "application/vnd.docker.distribution.manifest.v2+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.oci.image.index.v1+json";
/// The maximum size of a manifest or an image config, in bytes.
const DOCUMENT_MAX: u64 = 8 << 20;

/// The number of layers that are fetched concurrently.
const CONCURRENT_LAYERS: usize = 3;
/// The backoff before each retry of a request.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(400), Duration::from_millis(1600)];

pub(super) struct ImageRegistry<'a> {
    reference: &'a Reference,
    progress: &'a Progress,
    client: ureq::Agent,
    /// `https://host/v2/repository`
    base: String,
    /// The Basic `Authorization` value, if there are credentials for this registry.
    account: Option<String>,
    token: Option<String>,
}

#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

impl<'a> ImageRegistry<'a> {
    pub(super) fn new(
        settings: &'a ImageSettings,
        address: &str,
        reference: &'a Reference,
        accounts: Option<&str>,
        progress: &'a Progress,
    ) -> ImageRegistry<'a> {
        // A mirror uses the same repository names as its registry.
        let is_hub = address::of(settings, reference).ends_with(".docker.io");
        let library = if is_hub && !reference.repository.contains('/') { "library/" } else { "" };
        ImageRegistry {
            account: [accounts, settings.accounts.as_deref()]
                .into_iter()
                .flatten()
                .find_map(|accounts| account(accounts, address::host(address))),
            reference,
            progress,
            client: download::agent(settings.stall),
            base: format!("{address}/v2/{library}{}", reference.repository),
            token: None,
        }
    }

    /// Pulls the missing layers into the store. Returns the names of all layers, and the image config.
    pub(super) fn pull(
        mut self,
        store: &Store,
        staging: &Path,
    ) -> Result<(Vec<String>, ImageConfig), PullError> {
        let version = self.reference.digest.clone().or_else(|| self.reference.tag.clone());
        let mut version = version.unwrap_or_else(|| "latest".to_owned());
        let manifest = loop {
            let text = self.document("manifests", &version)?;
            let manifest: Manifest =
                serde_json::from_slice(&text).map_err(|error| self.failed(RegistryError::Json(error)))?;
            match manifest.for_host_platform() {
                Some(inner) => version = inner.digest.clone(),
                None => break manifest,
            }
        };
        let config =
            manifest.config.as_ref().ok_or_else(|| self.failed(RegistryError::NoMatchingPlatform))?;
        let config = self.document("blobs", &config.digest)?;
        let config =
            serde_json::from_slice(&config).map_err(|error| self.failed(RegistryError::Json(error)))?;
        Ok((self.layers(&manifest.layers, store, staging)?, config))
    }

    /// Fetches the layers concurrently.
    fn layers(&self, blobs: &[Descriptor], store: &Store, staging: &Path) -> Result<Vec<String>, PullError> {
        let next = AtomicUsize::new(0);
        let fetch = || -> Result<Vec<(usize, String)>, PullError> {
            let mut fetched = Vec::new();
            loop {
                let n = next.fetch_add(1, Ordering::Relaxed);
                let Some(blob) = blobs.get(n) else { return Ok(fetched) };
                self.progress.log(&format!(
                    "the image `{}`: layer {} of {}",
                    self.reference,
                    n + 1,
                    blobs.len()
                ));
                match self.layer(blob, store, &staging.join(n.to_string())) {
                    Ok(name) => fetched.push((n, name)),
                    Err(why) => {
                        // Cancel the remaining layers.
                        next.store(blobs.len(), Ordering::Relaxed);
                        return Err(why);
                    }
                }
            }
        };
        let fetched: Result<Vec<_>, PullError> = std::thread::scope(|scope| {
            let threads: Vec<_> =
                (0..CONCURRENT_LAYERS.min(blobs.len())).map(|_| scope.spawn(fetch)).collect();
            let join = |thread: ScopedJoinHandle<'_, _>| {
                thread.join().unwrap_or_else(|_| Err(self.failed(RegistryError::ThreadPanicked)))
            };
            threads.into_iter().map(join).collect()
        });
        let mut fetched = fetched?.concat();
        fetched.sort();
        Ok(fetched.into_iter().map(|(_, name)| name).collect())
    }

    /// Streams a layer into `to`, and moves it into the store if its digest matches.
    fn layer(&self, blob: &Descriptor, store: &Store, to: &Path) -> Result<String, PullError> {
        let name = name_of(&blob.digest).ok_or_else(|| self.failed(RegistryError::InvalidLayerDigest))?;
        if store.has(name) {
            return Ok(name.to_owned());
        }
        let (uri, report) =
            (format!("{}/blobs/{}", self.base, blob.digest), |line: &str| self.progress.log(line));
        let mut stream =
            BlobStream::new(&self.client, &uri, self.authorization().map(String::as_str), &report);
        let unpacked = layer::unpack(&mut stream, to);
        let found = stream.finish().map_err(|error| self.failed(RegistryError::Download(error)))?;
        self.check(&blob.digest, &found)?;
        unpacked
            .and_then(|()| store.commit_layer(to, name))
            .map_err(|source| PullError::Unpack { image: self.reference.to_string(), source })?;
        Ok(name.to_owned())
    }

    fn failed(&self, source: RegistryError) -> PullError {
        PullError::Registry { image: self.reference.to_string(), url: self.base.clone(), source }
    }

    fn authorization(&self) -> Option<&String> {
        self.token.as_ref().or(self.account.as_ref())
    }

    fn check(&self, digest: &str, found: &str) -> Result<(), PullError> {
        if digest.strip_prefix("sha256:") == Some(found) {
            return Ok(());
        }
        Err(self.failed(RegistryError::DigestMismatch { digest: digest.to_owned(), found: found.to_owned() }))
    }

    /// Fetches a manifest or config blob by tag or digest, and verifies the digest.
    fn document(&mut self, kind: &str, name: &str) -> Result<Vec<u8>, PullError> {
        let text = self.get(&format!("{kind}/{name}"))?;
        // Only digests contain a colon.
        if name.contains(':') {
            self.check(name, &hash_of(&text))?;
        }
        Ok(text)
    }

    /// Sends a GET request. Retries with backoff on connection errors, 5xx and 429.
    #[expect(clippy::disallowed_methods, reason = "it does not run on an actor's thread")]
    fn get_with_retries(
        &self,
        uri: &str,
        query: &[(&str, &str)],
        accept: &str,
        authorization: Option<&String>,
    ) -> Result<Response<Vec<u8>>, PullError> {
        let once = || -> Result<_, ureq::Error> {
            let mut request =
                self.client.get(uri).query_pairs(query.iter().copied()).header("Accept", accept);
            if let Some(authorization) = authorization {
                request = request.header("Authorization", authorization);
            }
            let (head, mut body) = request.call()?.into_parts();
            Ok(Response::from_parts(head, body.with_config().limit(DOCUMENT_MAX).read_to_vec()?))
        };
        let is_busy =
            |status: StatusCode| status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        let mut pauses = RETRY_DELAYS.into_iter();
        loop {
            let why = match once() {
                Ok(response) if !is_busy(response.status()) => return Ok(response),
                Ok(response) => RegistryError::Status(response.status()),
                Err(error) => RegistryError::Transport(Box::new(error)),
            };
            let Some(pause) = pauses.next() else { return Err(self.failed(why)) };
            self.progress.log(&format!("fetching `{uri}`: {why}; trying again"));
            std::thread::sleep(pause);
        }
    }

    fn get(&mut self, path: &str) -> Result<Vec<u8>, PullError> {
        let uri = format!("{}/{path}", self.base);
        for attempt in 0..2 {
            let response = self.get_with_retries(&uri, &[], MANIFESTS, self.authorization())?;
            let challenge =
                response.headers().get("WWW-Authenticate").and_then(|it| it.to_str().ok()).map(str::to_owned);
            match (response.status(), challenge) {
                (StatusCode::OK, _) => return Ok(response.into_body()),
                (StatusCode::UNAUTHORIZED, Some(challenge)) if attempt == 0 => {
                    self.authenticate(&challenge)?
                }
                (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => {
                    return Err(self.failed(RegistryError::Unauthorized));
                }
                (StatusCode::NOT_FOUND, _) => return Err(self.failed(RegistryError::NotFound)),
                (status, _) => return Err(self.failed(RegistryError::Status(status))),
            }
        }
        Err(self.failed(RegistryError::TokenRejected))
    }

    /// Fetches a bearer token for the challenge `Bearer realm="…",service="…",scope="…"`.
    fn authenticate(&mut self, challenge: &str) -> Result<(), PullError> {
        let Some(parameters) = challenge.strip_prefix("Bearer ") else { return Ok(()) };
        let value = |name: &str| {
            let rest = parameters.split(&format!("{name}=\"")).nth(1)?;
            rest.split('"').next()
        };
        let realm = value("realm").ok_or_else(|| self.failed(RegistryError::NoRealm))?;
        if self.account.is_some() && self.base.starts_with("https://") && !realm.starts_with("https://") {
            return Err(self.failed(RegistryError::InsecureRealm));
        }
        let query: Vec<_> =
            ["service", "scope"].into_iter().filter_map(|it| Some((it, value(it)?))).collect();
        let response = self.get_with_retries(realm, &query, "application/json", self.account.as_ref())?;
        let token: Option<Token> = serde_json::from_slice(response.body()).ok();
        let token = token.and_then(|it| it.token.or(it.access_token));
        let token = token.ok_or_else(|| self.failed(RegistryError::NoToken))?;
        self.token = Some(format!("Bearer {token}"));
        Ok(())
    }
}

/// Returns the Basic `Authorization` value for a registry from a Docker `config.json` or a legacy
/// `.dockercfg`.
pub(crate) fn account(accounts: &str, host: &str) -> Option<String> {
    let accounts: Value = serde_json::from_str(accounts).ok()?;
    let accounts = accounts.get("auths").unwrap_or(&accounts).as_object()?.clone();
    let name = |key: &str| {
        let key = key.trim_start_matches("https://").trim_start_matches("http://");
        key.split('/').next().unwrap_or_default().to_owned()
    };
    let is_hub = |host: &str| host == "docker.io" || host.ends_with(".docker.io");
    let found = accounts.iter().find(|(key, _)| name(key) == host || is_hub(&name(key)) && is_hub(host))?.1;
    if let Some(auth) = found["auth"].as_str() {
        return Some(format!("Basic {auth}"));
    }
    let pair = format!("{}:{}", found["username"].as_str()?, found["password"].as_str()?);
    Some(format!("Basic {}", BASE64.encode(pair)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use mesos_api::error::with_causes;

    use super::*;
    use crate::digest::hash;

    /// Starts a fake registry that serves these paths to requests with the token. The first request for each
    /// path fails. Returns its address.
    fn registry(documents: BTreeMap<String, Vec<u8>>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let own = address.clone();
        std::thread::spawn(move || {
            let mut asked = std::collections::BTreeSet::new();
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
                let lines: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let path = lines.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
                let is_known = lines.iter().any(|line| line.to_lowercase() == "authorization: bearer t");
                let (status, more, body) = match documents.get(path) {
                    _ if asked.insert(path.to_owned()) => {
                        ("503 Service Unavailable", String::new(), Vec::new())
                    }
                    _ if path.starts_with("/token?service=r&scope=s") => {
                        ("200 OK", String::new(), br#"{"token":"t"}"#.to_vec())
                    }
                    _ if !is_known => {
                        let challenge =
                            format!("Bearer realm=\"http://{own}/token\",service=\"r\",scope=\"s\"");
                        ("401 Unauthorized", format!("WWW-Authenticate: {challenge}\r\n"), Vec::new())
                    }
                    Some(body) => ("200 OK", String::new(), body.clone()),
                    None => ("404 Not Found", String::new(), Vec::new()),
                };
                let length = body.len();
                let head = format!(
                    "HTTP/1.1 {status}\r\n{more}Content-Length: {length}\r\nConnection: close\r\n\r\n"
                );
                let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(&body));
            }
        });
        address
    }

    #[test]
    fn an_image_is_pulled_with_a_token_and_checked_by_its_hashes() {
        let directory = tempfile::tempdir().unwrap();
        let digest = |bytes: &[u8]| {
            let file = directory.path().join("blob");
            std::fs::write(&file, bytes).unwrap();
            format!("sha256:{}", hash(&file).unwrap())
        };
        let mut layer = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(2);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        layer.append_data(&mut header, "file", &b"hi"[..]).unwrap();
        let layer = layer.into_inner().unwrap();
        let config = br#"{"config": {"Env": ["A=1"], "Cmd": ["/file"]}}"#.to_vec();
        let manifest = serde_json::json!({
            "config": { "digest": digest(&config) }, "layers": [{ "digest": digest(&layer) }],
        });
        let manifest = manifest.to_string().into_bytes();
        let list =
            serde_json::json!({ "manifests": [{ "digest": digest(&manifest) }] }).to_string().into_bytes();
        let mut documents = BTreeMap::new();
        documents.insert(format!("/v2/test/manifests/{}", digest(&manifest)), manifest);
        documents.insert(format!("/v2/test/blobs/{}", digest(&config)), config);
        documents.insert(format!("/v2/test/blobs/{}", digest(&layer)), layer);
        let whole = registry(
            documents.clone().into_iter().chain([("/v2/test/manifests/1".into(), list.clone())]).collect(),
        );
        let store = |registry: String, name: &str| {
            let registry = format!("http://{registry}");
            Store::new(ImageSettings {
                registry,
                ..ImageSettings::in_directory(&directory.path().join(name))
            })
        };
        let (listener, waiting) = std::sync::mpsc::channel();
        let said = directory.path().join("stderr");
        let opened = std::fs::File::create(&said).unwrap();
        let open: super::super::progress::Open = Box::new(move || Some(opened));
        listener.send(open).unwrap();
        let progress = Progress::new(waiting);
        let reference: Reference = "test:1".parse().unwrap();
        let first = store(whole, "first");
        let image = first.pull(&reference, None, &progress).unwrap();
        assert_eq!(
            (&*image.runtime.cmd, first.find(&reference)),
            (&["/file".to_owned()][..], Some(image.clone()))
        );
        let file = directory.path().join("first/store/layers").join(&image.layers[0]).join("file");
        assert_eq!(std::fs::read_to_string(file).unwrap(), "hi");
        let missing = first.pull(&"none:1".parse().unwrap(), None, &progress).unwrap_err();
        assert!(
            matches!(missing, PullError::Registry { source: RegistryError::NotFound, .. }),
            "{missing:?}"
        );
        let text = format!(
            "cannot pull the image `none:1` from {}/v2/none: there is no such image",
            first.settings.registry
        );
        assert_eq!(with_causes(&missing), text);

        let said = std::fs::read_to_string(said).unwrap();
        assert!(said.contains("layer 1 of 1"), "{said}");
        assert!(said.contains("fetched"), "{said}");

        // Corrupt each manifest, config and layer in turn, so that it no longer matches its digest.
        for path in documents.keys() {
            let mut documents = documents.clone();
            documents.insert("/v2/test/manifests/1".into(), list.clone());
            documents.get_mut(path).unwrap().push(b' ');
            let store = store(registry(documents), &hash_of(path.as_bytes()));
            let changed = with_causes(&store.pull(&reference, None, &progress).unwrap_err());
            assert!(changed.contains("digest mismatch"), "{path}: {changed}");
        }
    }

    #[test]
    fn credentials_are_found_by_host() {
        let file = r#"{"auths": {"https://index.docker.io/v1/": {"auth": "aGk="}, "r:5000": {"username": "a", "password": "b"}}}"#;
        assert_eq!(account(file, "registry-1.docker.io").unwrap(), "Basic aGk=");
        assert_eq!(account(file, "r:5000").unwrap(), "Basic YTpi");
        assert_eq!(account(file, "quay.io"), None);
        assert_eq!(account(r#"{"q.io": {"auth": "x"}}"#, "q.io").unwrap(), "Basic x");
    }
}
