//! The fetcher cache, which downloads a URI once for all containers that use it.
//!
//! Entries are per user, so no user gets a file that they could not fetch themselves. Containers copy from
//! the cache, so they cannot modify each other's files. The cache is cleared when the agent starts.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use indexmap::IndexMap;
use libprocess::metrics::{Counter, Gauge};
use libprocess::{Context, Future, Process, Promise};
use mesos_api::error::with_causes;
use mesos_api::v1::CommandInfo;
use mesos_api::v1::command_info::Uri;

use crate::http::RedactedUri;
use crate::images::Account;
use crate::{ContainerConfig, ContainerizerSettings, ResourceLimits, launch};

/// The number of characters kept from each end of a long file name. The extension identifies the archive
/// format.
const NAME_PART: usize = 10;

/// A file in the cache. It is deleted once neither the cache nor a container references it.
#[derive(Debug)]
pub(crate) struct CachedFile {
    pub(crate) path: PathBuf,
}

impl Drop for CachedFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// `None` if the file could not be cached. The container then fetches it directly and reports any error.
type CacheResult = Option<Arc<CachedFile>>;

enum CacheEntry {
    Downloading(Vec<Promise<CacheResult>>),
    Ready { file: Arc<CachedFile>, bytes: u64 },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct CacheKey {
    user: Option<String>,
    account: Option<Account>,
    content: Content,
}

/// Identifies a file. A file with a digest is downloaded once, whichever server offers it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Content {
    Uri(String),
    Sha256(String),
}

/// The actor that manages the cache.
pub(crate) struct Cache {
    settings: Arc<ContainerizerSettings>,
    /// Ordered from least to most recently used.
    entries: IndexMap<CacheKey, CacheEntry>,
    n_files: u64,
    used_bytes: u64,
    metrics: Option<Metrics>,
}

struct Metrics {
    succeeded: Counter,
    failed: Counter,
    used: Gauge,
}

impl Cache {
    pub(crate) fn new(settings: Arc<ContainerizerSettings>) -> Cache {
        Cache { settings, entries: IndexMap::new(), n_files: 0, used_bytes: 0, metrics: None }
    }

    /// Returns the cached file for a URI and the container's user. On a miss, downloads it and writes the
    /// progress to this container's stderr.
    pub(crate) fn get(
        &mut self,
        container: Arc<ContainerConfig>,
        uri: String,
        ctx: &mut Context<Self>,
    ) -> Future<CacheResult> {
        let content = match super::split_digest(&uri) {
            (_, Some(digest)) => Content::Sha256(digest.to_ascii_lowercase()),
            (_, None) => Content::Uri(uri.clone()),
        };
        let key = CacheKey { user: container.user.clone(), account: container.account.clone(), content };
        if let Some(entry) = self.entries.shift_remove(&key) {
            // Reinsert the entry to mark it as most recently used.
            let (_, entry) = (self.entries.insert(key.clone(), entry), self.entries.get_mut(&key));
            match entry {
                Some(CacheEntry::Ready { file, .. }) => {
                    let file = file.clone();
                    return Self::verify(key, file, ctx);
                }
                Some(CacheEntry::Downloading(waiting)) => {
                    let (promise, future) = Promise::new();
                    waiting.push(promise);
                    return future;
                }
                None => {}
            }
        }
        let (promise, future) = Promise::new();
        self.entries.insert(key.clone(), CacheEntry::Downloading(vec![promise]));
        self.n_files += 1;
        let config = self.download_of(&key, &uri);
        let (settings, own) = (self.settings.clone(), config.clone());
        let started = ctx
            .blocking(move || launch::fetch_to_cache(&settings, &own, launch::open_stderr(&container).ok()));
        ctx.then(started, move |cache, started, ctx| match started {
            Ok(Ok(pid)) => {
                let exit = ctx.reap(pid);
                ctx.then(exit, move |cache, status, ctx| {
                    cache.settings.tracker.collected(&config.id, pid);
                    let path = path_of(&config);
                    // Create the guard even on failure, so that a partial file is deleted.
                    let file = Arc::new(CachedFile { path: path.clone() });
                    let size = ctx.blocking(move || fs::metadata(path).ok().map(|it| it.len()));
                    let succeeded = matches!(status, Ok(Some(0)));
                    ctx.then(size, move |cache, size, _| {
                        cache.downloaded(
                            key,
                            size.ok().flatten().filter(|_| succeeded).map(|size| (file, size)),
                        );
                    });
                });
            }
            Ok(Err(error)) => {
                tracing::warn!(uri = %RedactedUri::from(uri.as_str()), error = %with_causes(&error), "cannot download to the cache");
                cache.downloaded(key, None);
            }
            Err(_) => cache.downloaded(key, None),
        });
        future
    }

    /// Returns a cached file, or evicts it if it has been deleted, for example by systemd-tmpfiles(8).
    fn verify(key: CacheKey, file: Arc<CachedFile>, ctx: &mut Context<Self>) -> Future<CacheResult> {
        let (promise, future) = Promise::new();
        let found = ctx.blocking(move || file.path.exists().then_some(file));
        ctx.then(found, move |cache, found, _| {
            let found = found.ok().flatten();
            if found.is_none()
                && let Some(&CacheEntry::Ready { bytes, .. }) = cache.entries.get(&key)
            {
                cache.entries.shift_remove(&key);
                cache.used_bytes -= bytes;
                cache.evict();
            }
            promise.set(found);
        });
        future
    }

    fn downloaded(&mut self, key: CacheKey, got: Option<(Arc<CachedFile>, u64)>) {
        let Some(CacheEntry::Downloading(waiting)) = self.entries.shift_remove(&key) else { return };
        for promise in waiting {
            promise.set(got.as_ref().map(|(file, _)| file.clone()));
        }
        if let Some((file, bytes)) = got.filter(|(_, bytes)| *bytes <= self.settings.fetcher.cache_bytes) {
            self.entries.insert(key, CacheEntry::Ready { file, bytes });
            self.used_bytes += bytes;
        }
        self.evict();
    }

    /// Counts a container's fetch in the metrics, whether or not it used the cache.
    pub(crate) fn count(&mut self, has_succeeded: bool) {
        if let Some(metrics) = &self.metrics {
            if has_succeeded { &metrics.succeeded } else { &metrics.failed }.inc();
        }
    }

    /// Evicts the least recently used files until the cache is within its size limit.
    fn evict(&mut self) {
        while self.used_bytes > self.settings.fetcher.cache_bytes {
            let oldest = self.entries.iter().position(|(_, entry)| matches!(entry, CacheEntry::Ready { .. }));
            let Some((_, CacheEntry::Ready { bytes, .. })) =
                oldest.and_then(|at| self.entries.shift_remove_index(at))
            else {
                break;
            };
            self.used_bytes -= bytes;
        }
        if let Some(metrics) = &self.metrics {
            metrics.used.set(self.used_bytes as f64);
        }
    }

    /// Returns the config of a pseudo-container, without a command, for the download process.
    fn download_of(&self, key: &CacheKey, uri: &str) -> ContainerConfig {
        let name: Vec<char> = super::base_name(uri).chars().collect();
        let name: String = match name.len() {
            0..=20 => name.iter().collect(),
            length => {
                let part = |part: &[char]| part.iter().collect::<String>();
                format!("{}_{}", part(&name[..NAME_PART]), part(&name[length - NAME_PART..]))
            }
        };
        let uri = Uri {
            value: uri.to_owned(),
            executable: Some(false),
            extract: Some(false),
            cache: None,
            output_file: Some(format!("c{}-{name}", self.n_files)),
        };
        let of_account = key.account.as_ref().map(|account| format!(":{}", account.uid));
        ContainerConfig {
            id: format!("fetcher-{}", self.n_files).into(),
            command: CommandInfo { uris: vec![uri], ..CommandInfo::default() },
            container: None,
            environment: Default::default(),
            // User names cannot contain a colon, so no task user shares the agent's directory.
            sandbox: self
                .settings
                .fetcher
                .cache
                .join(of_account.as_deref().or(key.user.as_deref()).unwrap_or(":agent")),
            user: key.user.clone(),
            trusts_image_users: false,
            account: key.account.clone(),
            parent: None,
            resources: Vec::new(),
            limits: ResourceLimits::default(),
            stdio: None,
            image: None,
            volume_images: Vec::new(),
            forked_pid: None,
        }
    }
}

fn path_of(config: &ContainerConfig) -> PathBuf {
    let name = config.command.uris.first().and_then(|uri| uri.output_file.as_deref());
    config.sandbox.join(name.unwrap_or_default())
}

/// Deletes the cache that a previous agent run left behind.
pub fn clear(directory: &Path) {
    if let Err(error) = mesos_checkpoint::remove_tree(directory)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(directory = %directory.display(), %error, "cannot clear the fetcher cache");
    }
}

impl Process for Cache {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let metrics = ctx.metrics();
        let name = |name: &str| format!("containerizer/fetcher/{name}");
        metrics.gauge(&name("cache_size_total_bytes")).set(self.settings.fetcher.cache_bytes as f64);
        self.metrics = Some(Metrics {
            succeeded: metrics.counter(&name("task_fetches_succeeded")),
            failed: metrics.counter(&name("task_fetches_failed")),
            used: metrics.gauge(&name("cache_size_used_bytes")),
        });
    }
}
