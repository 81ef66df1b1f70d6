//! Pulls images from registries, by version 2 of their API.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::Deserialize;
use serde_json::Value;
use ureq::http::{Response, StatusCode};

use super::digest::{hash_of, name_of};
use super::manifest::{Blob, Config, Manifest};
use super::progress::Progress;
use super::reference::Reference;
use super::store::Store;
use super::stream::Stream;
use super::{ImageSettings, address, layer};
use crate::containers::fetcher::download;
use crate::error::with_causes;

const MANIFESTS: &str = "application/vnd.docker.distribution.manifest.v2+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.oci.image.index.v1+json";
/// Manifests and descriptions are small.
const DOCUMENT_MAX: u64 = 8 << 20;

/// How many layers are fetched at once.
const AT_ONCE: usize = 3;
/// The pauses before a request is repeated.
const PAUSES: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(400), Duration::from_millis(1600)];

pub(super) struct ImageRegistry<'a> {
    reference: &'a Reference,
    progress: &'a Progress,
    client: ureq::Agent,
    /// `https://host/v2/repository`
    base: String,
    /// The value of `Authorization`, once the registry has asked for one.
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
        // A mirror has the same names as its registry.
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

    /// Puts the missing layers into the store. Returns the names of all.
    pub(super) fn pull(mut self, store: &Store, staging: &Path) -> Result<(Vec<String>, Config), String> {
        let version = self.reference.digest.clone().or_else(|| self.reference.tag.clone());
        let mut version = version.unwrap_or_else(|| "latest".to_owned());
        let manifest = loop {
            let text = self.document("manifests", &version)?;
            let manifest: Manifest =
                serde_json::from_slice(&text).map_err(|error| self.failed(&error.to_string()))?;
            match manifest.for_this_machine() {
                Some(inner) => version = inner.digest.clone(),
                None => break manifest,
            }
        };
        let config =
            manifest.config.as_ref().ok_or_else(|| self.failed("it has no version for this machine"))?;
        let config = self.document("blobs", &config.digest)?;
        let config = serde_json::from_slice(&config).map_err(|error| self.failed(&error.to_string()))?;
        Ok((self.layers(&manifest.layers, store, staging)?, config))
    }

    /// Fetches several layers at a time.
    fn layers(&self, blobs: &[Blob], store: &Store, staging: &Path) -> Result<Vec<String>, String> {
        let next = AtomicUsize::new(0);
        let fetch = || -> Result<Vec<(usize, String)>, String> {
            let mut fetched = Vec::new();
            loop {
                let n = next.fetch_add(1, Ordering::Relaxed);
                let Some(blob) = blobs.get(n) else { return Ok(fetched) };
                self.progress.say(&format!(
                    "the image `{}`: layer {} of {}",
                    self.reference,
                    n + 1,
                    blobs.len()
                ));
                match self.layer(blob, store, &staging.join(n.to_string())) {
                    Ok(name) => fetched.push((n, name)),
                    Err(why) => {
                        // The others are not needed any more.
                        next.store(blobs.len(), Ordering::Relaxed);
                        return Err(why);
                    }
                }
            }
        };
        let fetched: Result<Vec<_>, String> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..AT_ONCE.min(blobs.len())).map(|_| scope.spawn(fetch)).collect();
            let join = |thread: ScopedJoinHandle<'_, _>| {
                thread.join().unwrap_or_else(|_| Err(self.failed("a thread for it has failed")))
            };
            threads.into_iter().map(join).collect()
        });
        let mut fetched = fetched?.concat();
        fetched.sort();
        Ok(fetched.into_iter().map(|(_, name)| name).collect())
    }

    /// Unpacks a layer into `to` while it comes, and keeps it if it is what its name says.
    fn layer(&self, blob: &Blob, store: &Store, to: &Path) -> Result<String, String> {
        let name = name_of(&blob.digest).ok_or_else(|| self.failed("a layer is not named by its hash"))?;
        if store.has(name) {
            return Ok(name.to_owned());
        }
        let (uri, report) =
            (format!("{}/blobs/{}", self.base, blob.digest), |line: &str| self.progress.say(line));
        let mut stream = Stream::new(&self.client, &uri, self.authorization().map(String::as_str), &report);
        let unpacked = layer::unpack(&mut stream, to);
        let found = stream.finish().map_err(|error| self.failed(&error.to_string()))?;
        self.check(&blob.digest, &found)?;
        unpacked.and_then(|()| store.keep(to, name)).map_err(|error| {
            format!("cannot unpack the image `{}`: {}", self.reference, with_causes(&error))
        })?;
        Ok(name.to_owned())
    }

    fn failed(&self, why: &str) -> String {
        format!("cannot pull the image `{}` from {}: {why}", self.reference, self.base)
    }

    fn authorization(&self) -> Option<&String> {
        self.token.as_ref().or(self.account.as_ref())
    }

    fn check(&self, digest: &str, found: &str) -> Result<(), String> {
        let is_it = digest.strip_prefix("sha256:") == Some(found);
        if is_it { Ok(()) } else { Err(self.failed(&format!("{digest} has another hash: sha256:{found}"))) }
    }

    /// A manifest or a description, by its hash or its tag.
    fn document(&mut self, kind: &str, name: &str) -> Result<Vec<u8>, String> {
        let text = self.get(&format!("{kind}/{name}"))?;
        // Tags have no colon.
        if name.contains(':') {
            self.check(name, &hash_of(&text))?;
        }
        Ok(text)
    }

    /// Repeats the request if the connection breaks, or the server is in trouble.
    #[expect(clippy::disallowed_methods, reason = "it does not run on an actor's thread")]
    fn ask(
        &self,
        uri: &str,
        query: &[(&str, &str)],
        accept: &str,
        authorization: Option<&String>,
    ) -> Result<Response<Vec<u8>>, String> {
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
        let mut pauses = PAUSES.into_iter();
        loop {
            let why = match once() {
                Ok(response) if !is_busy(response.status()) => return Ok(response),
                Ok(response) => format!("the registry answered {}", response.status()),
                Err(error) => error.to_string(),
            };
            let pause = pauses.next().ok_or_else(|| self.failed(&why))?;
            self.progress.say(&format!("fetching `{uri}`: {why}; trying again"));
            std::thread::sleep(pause);
        }
    }

    fn get(&mut self, path: &str) -> Result<Vec<u8>, String> {
        let uri = format!("{}/{path}", self.base);
        for attempt in 0..2 {
            let response = self.ask(&uri, &[], MANIFESTS, self.authorization())?;
            let challenge =
                response.headers().get("WWW-Authenticate").and_then(|it| it.to_str().ok()).map(str::to_owned);
            match (response.status(), challenge) {
                (StatusCode::OK, _) => return Ok(response.into_body()),
                (StatusCode::UNAUTHORIZED, Some(challenge)) if attempt == 0 => self.answer(&challenge)?,
                (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => {
                    return Err(self.failed("the registry wants an account; the `config` of the image names one, or --docker_config"));
                }
                (StatusCode::NOT_FOUND, _) => return Err(self.failed("there is no such image")),
                (status, _) => return Err(self.failed(&format!("the registry answered {status}"))),
            }
        }
        Err(self.failed("the registry does not accept its own token"))
    }

    /// Gets the token that the registry asks for: `Bearer realm="…",service="…",scope="…"`.
    fn answer(&mut self, challenge: &str) -> Result<(), String> {
        let Some(parameters) = challenge.strip_prefix("Bearer ") else { return Ok(()) };
        let value = |name: &str| {
            let rest = parameters.split(&format!("{name}=\"")).nth(1)?;
            rest.split('"').next()
        };
        let realm = value("realm").ok_or_else(|| self.failed("the registry names no place for tokens"))?;
        if self.account.is_some() && self.base.starts_with("https://") && !realm.starts_with("https://") {
            return Err(self.failed("its place for tokens has no TLS, so the account is not sent there"));
        }
        let query: Vec<_> =
            ["service", "scope"].into_iter().filter_map(|it| Some((it, value(it)?))).collect();
        let response = self.ask(realm, &query, "application/json", self.account.as_ref())?;
        let token: Option<Token> = serde_json::from_slice(response.body()).ok();
        let token = token.and_then(|it| it.token.or(it.access_token));
        let token = token.ok_or_else(|| {
            self.failed(
                "the registry gave no token; the `config` of the image names an account, or --docker_config",
            )
        })?;
        self.token = Some(format!("Bearer {token}"));
        Ok(())
    }
}

/// The account for a registry, from the file that `docker login` writes, in its old or new form.
pub(in crate::containers) fn account(accounts: &str, host: &str) -> Option<String> {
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

    use super::super::digest::hash;
    use super::*;

    /// Answers requests for these paths, if they have the token. The first request for each path fails. Returns the address.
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
        assert!(missing.contains("there is no such image"), "{missing}");

        let said = std::fs::read_to_string(said).unwrap();
        assert!(said.contains("layer 1 of 1") && said.contains("fetched"), "{said}");

        // A manifest, a description or a layer that is not what its name says.
        for path in documents.keys() {
            let mut documents = documents.clone();
            documents.insert("/v2/test/manifests/1".into(), list.clone());
            documents.get_mut(path).unwrap().push(b' ');
            let store = store(registry(documents), &hash_of(path.as_bytes()));
            let changed = store.pull(&reference, None, &progress).unwrap_err();
            assert!(changed.contains("has another hash"), "{path}: {changed}");
        }
    }

    #[test]
    fn an_account_is_found_by_the_host() {
        let file = r#"{"auths": {"https://index.docker.io/v1/": {"auth": "aGk="}, "r:5000": {"username": "a", "password": "b"}}}"#;
        assert_eq!(account(file, "registry-1.docker.io").unwrap(), "Basic aGk=");
        assert_eq!(account(file, "r:5000").unwrap(), "Basic YTpi");
        assert_eq!(account(file, "quay.io"), None);
        assert_eq!(account(r#"{"q.io": {"auth": "x"}}"#, "q.io").unwrap(), "Basic x");
    }
}
