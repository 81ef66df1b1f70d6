//! Pulls images over the Docker Registry HTTP API V2. See the OCI distribution spec.

mod download;
mod session;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::DeserializeOwned;
use ureq::Body;
use ureq::http::{Method, Response, StatusCode};

use self::download::{BlobWriter, blob_in};
use self::session::RegistrySession;
use super::digest::{hash_of, is_sha256};
use super::error::{PullError, RegistryError};
use super::http::header;
use super::layer::CHUNK_BYTES;
use super::manifest::{DOCUMENT_MAX, Descriptor, ImageConfig, Manifest};
use super::progress::Progress;
use super::reference::Reference;
use super::store::{Store, layer_names};
use crate::plan::Image;

const MANIFESTS: &str = "application/vnd.docker.distribution.manifest.v2+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.oci.image.index.v1+json";

/// The number of layers that are downloaded concurrently.
const CONCURRENT_LAYERS: usize = 3;
/// The backoff before each retry of a request, in milliseconds.
const RETRY_DELAYS_MS: [u64; 4] = [100, 400, 1000, 2000];
/// A registry that asks for a longer pause fails the pull.
const RETRY_AFTER_MAX_SECS: u64 = 60;
/// The longest pause for a rate limit if a stored image may be used instead.
const RETRY_AFTER_WITH_FALLBACK_SECS: u64 = 2;

pub(super) struct ImageRegistry<'a> {
    store: &'a Store,
    reference: &'a Reference,
    progress: &'a Progress,
    session: RegistrySession<'a>,
    /// Stops the remaining downloads after a failure.
    is_done: AtomicBool,
}

/// What a registry has for a reference.
pub(super) enum Resolved {
    /// The store already has this version.
    Stored(Arc<Image>),
    /// The store lacks this version. Its manifest is known only if the registry has named no digest without it.
    Missing(Option<Document<Manifest>>),
}

/// A manifest or a config blob.
pub(super) struct Document<T> {
    content: T,
    digest: String,
}

impl<'a> ImageRegistry<'a> {
    pub(super) fn new(
        store: &'a Store,
        address: &'a str,
        reference: &'a Reference,
        accounts: Option<&'a str>,
        progress: &'a Progress,
    ) -> ImageRegistry<'a> {
        let session = RegistrySession::new(store, address, reference, accounts);
        ImageRegistry { store, reference, progress, session, is_done: AtomicBool::new(false) }
    }

    /// Asks the registry for the current version of the image, and looks that version up in the store. With `has_fallback`, it
    /// does not wait long for a rate limit to end.
    pub(super) fn resolve(&self, has_fallback: bool) -> Result<Resolved, PullError> {
        let stored =
            |digest: &str| self.store.find(&self.reference.with_digest(digest)).map(Resolved::Stored);
        if let Some(digest) = self.head_digest() {
            return Ok(stored(&digest).unwrap_or(Resolved::Missing(None)));
        }
        let wait_secs = if has_fallback { RETRY_AFTER_WITH_FALLBACK_SECS } else { RETRY_AFTER_MAX_SECS };
        let manifest: Document<Manifest> =
            self.document("manifests", self.version(), wait_secs).map_err(|error| self.failed(error))?;
        Ok(stored(&manifest.digest).unwrap_or(Resolved::Missing(Some(manifest))))
    }

    /// Asks for the digest with HEAD, which Docker Hub does not count as a pull. Returns `None` if that fails, because older
    /// registries omit the header or refuse the method. The GET that follows is retried, and its error is reported.
    fn head_digest(&self) -> Option<String> {
        let path = format!("manifests/{}", self.version());
        let response = self.session.request(&Method::HEAD, &path, &[("Accept", MANIFESTS)]).ok()?;
        let digest =
            self.reference.digest.as_deref().or_else(|| header(&response, "Docker-Content-Digest"))?;
        is_sha256(digest).then(|| digest.to_owned())
    }

    /// Returns the reference's digest, or else its tag.
    fn version(&self) -> &str {
        self.reference.digest.as_deref().or(self.reference.tag.as_deref()).unwrap_or("latest")
    }

    /// Pulls the layers that the store lacks.
    pub(super) fn pull(self, resolved: Resolved, staging: &Path) -> Result<Arc<Image>, PullError> {
        let manifest = match resolved {
            Resolved::Stored(image) => return Ok(image),
            Resolved::Missing(manifest) => manifest,
        };
        let (digest, blobs, config) = self.describe(manifest).map_err(|error| self.failed(error))?;
        let digests: Result<Vec<_>, _> = blobs.iter().map(digest_of).collect();
        let layers =
            layer_names(self.store.tenant, self.reference, &digests.map_err(|error| self.failed(error))?)?;
        let image =
            self.store.in_use.add(Image { layers, runtime: config.config.unwrap_or_default(), digest });
        self.add_layers(&blobs, &image.layers, staging)?;
        Ok(image)
    }

    /// Returns the digest of the first manifest, the layers and the config.
    fn describe(
        &self,
        first: Option<Document<Manifest>>,
    ) -> Result<(String, Vec<Descriptor>, ImageConfig), RegistryError> {
        let Document { content: mut manifest, digest } = match first {
            Some(first) => first,
            None => self.document("manifests", self.version(), RETRY_AFTER_MAX_SECS)?,
        };
        while let Some(inner) = manifest.for_host_platform() {
            manifest = self.document("manifests", digest_of(inner)?, RETRY_AFTER_MAX_SECS)?.content;
        }
        let config = manifest.config.as_ref().ok_or(RegistryError::NoMatchingPlatform)?;
        let config = self.document("blobs", digest_of(config)?, RETRY_AFTER_MAX_SECS)?.content;
        Ok((digest, manifest.layers, config))
    }

    /// Downloads the layers concurrently, while this thread unpacks them in order as they arrive.
    fn add_layers(&self, blobs: &[Descriptor], names: &[String], staging: &Path) -> Result<(), PullError> {
        let (mut downloads, mut readers, mut total_bytes) = (Vec::new(), BTreeMap::new(), 0u64);
        for (n, blob) in blobs.iter().enumerate().filter(|(n, _)| !self.store.has(&names[*n])) {
            let (writer, reader) =
                blob_in(self, staging).map_err(|error| self.failed(RegistryError::Write(error)))?;
            downloads.push((blob, writer));
            readers.insert(n, reader);
            total_bytes = total_bytes.saturating_add(blob.size.unwrap_or(0));
        }
        self.progress.state().downloaded_bytes = 0;
        self.progress.state().total_bytes = total_bytes;
        let n_threads = CONCURRENT_LAYERS.min(downloads.len());
        // Only the threads own the queue, so no reader waits for a download once they are gone.
        let queue = Arc::new(Mutex::new(downloads.into_iter()));
        std::thread::scope(|scope| {
            for queue in vec![queue; n_threads] {
                scope.spawn(move || {
                    let next = || queue.lock().ok()?.next();
                    while let Some((blob, mut writer)) = next() {
                        let outcome = self.download(blob, &mut writer);
                        writer.finish(outcome);
                    }
                });
            }
            let added = self.store.add_layers(self.reference, names, staging, self.progress, |n| {
                readers.remove(&n).ok_or_else(|| self.failed(RegistryError::Cancelled))
            });
            self.is_done.store(true, Ordering::Relaxed);
            added
        })
    }

    /// Downloads a blob, and verifies its digest.
    fn download(&self, blob: &Descriptor, partial: &mut BlobWriter) -> Result<(), RegistryError> {
        let mut attempt = || {
            let before = partial.length();
            match self.resume(blob, partial) {
                // An attempt that made progress does not count against the retries.
                Err(RegistryError::Download(_)) if partial.length() > before => Ok(false),
                result => result.map(|()| true),
            }
        };
        while !self.with_retries(RETRY_AFTER_MAX_SECS, &mut attempt)? {}
        verify(&blob.digest, partial.hash())
    }

    /// Downloads the rest of a blob. Each attempt starts at the registry, because a signed redirect may have expired.
    fn resume(&self, blob: &Descriptor, partial: &mut BlobWriter) -> Result<(), RegistryError> {
        let range = format!("bytes={}-", partial.length());
        let range = (partial.length() > 0).then_some(("Range", range.as_str()));
        let response =
            self.session.request(&Method::GET, &format!("blobs/{}", blob.digest), range.as_slice())?;
        // If the server ignores the range, skip the bytes already read. Blobs are immutable.
        let skipped = if response.status() == StatusCode::OK { partial.length() } else { 0 };
        let mut body = response.into_body().into_reader();
        io::copy(&mut body.by_ref().take(skipped), &mut io::sink()).map_err(RegistryError::Download)?;
        let (mut buffer, size) = (vec![0; CHUNK_BYTES], blob.size.filter(|size| *size > 0));
        while let n @ 1.. = body.read(&mut buffer).map_err(RegistryError::Download)? {
            self.check_cancelled()?;
            self.store.make_room(self.progress).map_err(RegistryError::Write)?;
            partial.append(&buffer[..n]).map_err(RegistryError::Write)?;
            self.progress.state().downloaded_bytes += n as u64;
            if size.is_some_and(|size| partial.length() >= size) {
                return Ok(());
            }
        }
        size.map_or(Ok(()), |_| Err(RegistryError::Download(io::ErrorKind::UnexpectedEof.into())))
    }

    /// Fetches a manifest or config blob by tag or digest, and verifies the digest.
    fn document<T: DeserializeOwned>(
        &self,
        kind: &str,
        name: &str,
        rate_limit_wait_secs: u64,
    ) -> Result<Document<T>, RegistryError> {
        let path = format!("{kind}/{name}");
        let text = self.with_retries(rate_limit_wait_secs, || {
            read_document(self.session.request(&Method::GET, &path, &[("Accept", MANIFESTS)])?)
        })?;
        // Only digests contain a colon.
        if name.contains(':') {
            verify(name, hash_of(&text))?;
        }
        let content = serde_json::from_slice(&text).map_err(RegistryError::Json)?;
        Ok(Document { content, digest: format!("sha256:{}", hash_of(&text)) })
    }

    /// Retries with backoff after transient errors. `rate_limit_wait_secs` is the longest pause that a rate limit may ask for.
    #[expect(clippy::disallowed_methods, reason = "it does not run on an actor's thread")]
    fn with_retries<T>(
        &self,
        rate_limit_wait_secs: u64,
        mut attempt: impl FnMut() -> Result<T, RegistryError>,
    ) -> Result<T, RegistryError> {
        for delay in RETRY_DELAYS_MS.map(Duration::from_millis) {
            let error = match self.check_cancelled().and_then(|()| attempt()) {
                Err(error) if error.is_transient() => error,
                result => return result,
            };
            let (requested_secs, max_secs) = match error {
                RegistryError::RateLimited { retry_after_secs: Some(secs) } => (secs, rate_limit_wait_secs),
                RegistryError::Status { retry_after_secs: Some(secs), .. } => (secs, RETRY_AFTER_MAX_SECS),
                _ => (0, 0),
            };
            if requested_secs > max_secs {
                return Err(error);
            }
            self.progress.log(&format!("pulling {}: {error}; trying again", self.reference));
            std::thread::sleep(delay.max(Duration::from_secs(requested_secs)));
        }
        attempt()
    }

    fn check_cancelled(&self) -> Result<(), RegistryError> {
        let is_cancelled = self.is_done.load(Ordering::Relaxed) || self.progress.state().is_cancelled;
        if is_cancelled { Err(RegistryError::Cancelled) } else { Ok(()) }
    }

    fn failed(&self, source: RegistryError) -> PullError {
        PullError::Registry {
            image: self.reference.to_string(),
            url: self.session.url().as_str().into(),
            source,
        }
    }
}

fn read_document(mut response: Response<Body>) -> Result<Vec<u8>, RegistryError> {
    let body = response.body_mut().with_config().limit(DOCUMENT_MAX).read_to_vec();
    body.map_err(|error| RegistryError::Download(error.into_io()))
}

fn digest_of(descriptor: &Descriptor) -> Result<&str, RegistryError> {
    if is_sha256(&descriptor.digest) { Ok(&descriptor.digest) } else { Err(RegistryError::InvalidDigest) }
}

fn verify(digest: &str, found: String) -> Result<(), RegistryError> {
    if digest.strip_prefix("sha256:") == Some(found.as_str()) {
        return Ok(());
    }
    Err(RegistryError::DigestMismatch { digest: digest.to_owned(), found })
}
