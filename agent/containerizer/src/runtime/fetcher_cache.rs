//! The fetcher cache, which downloads a URI once for all containers that use it.
//!
//! Entries are per user, so no user gets a file that they could not fetch themselves. Containers copy from
//! the cache, so they cannot modify each other's files. Only a driver's shipped program is hard-linked, and only if the
//! fetcher has no root filesystem of its own. The cache is cleared when the agent starts.
//!
//! An archive that a second container asks for is also extracted into the cache, so that it is not decompressed for each
//! container. Extracted archives use only the space that downloads leave free.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use indexmap::IndexMap;
use libprocess::metrics::{Counter, Gauge};
use libprocess::{Context, Deferred, Future, Process, Promise};
use mesos_api::error::with_causes;
use mesos_api::v1::CommandInfo;
use mesos_api::v1::command_info::Uri;
use mesos_supervisor::Exit;

use super::fetch::Confinement;
use super::fetch::fetch_to_cache;
use super::settings::ContainerizerSettings;
use crate::images::fetcher::tree;
use crate::images::fetcher::tree::TreeSize;
use crate::images::fetcher::{archive_name, base_name, split_digest};
use crate::plan::{Account, ContainerConfig, Item};
use crate::sandbox::SandboxError;
use crate::sandbox::open_stderr;

/// The number of characters kept from each end of a long file name. The extension identifies the archive
/// format.
const NAME_PART: usize = 10;

/// A file or an extracted archive in the cache. It is deleted once neither the cache nor a container references it.
pub(crate) struct CachedFile {
    path: PathBuf,
    /// Set if `path` is the directory that an archive was extracted into.
    tree: Option<Tree>,
}

struct Tree {
    archive: Arc<CachedFile>,
    /// Deletes the directory in the blocking pool, because it can have many files and an actor drops it.
    delete: Deferred<PathBuf>,
}

impl CachedFile {
    /// Returns the item that fetches `uri` from this entry.
    fn item(&self, uri: &Uri) -> Item {
        let cached = Some(self.tree.as_ref().map_or(self, |tree| &*tree.archive).path.clone());
        Item { cached, extracted: self.is_tree().then(|| self.path.clone()), ..Item::from(uri) }
    }

    fn is_tree(&self) -> bool {
        self.tree.is_some()
    }

    /// Returns `None` if the file is missing or cannot be used. Blocks.
    fn size(&self) -> Option<TreeSize> {
        match self.is_tree() {
            true => tree::measure(&self.path),
            false => fs::metadata(&self.path).ok().map(|it| TreeSize { bytes: it.len(), n_entries: 1 }),
        }
    }
}

/// Returns what the fetcher must do for a container's URIs. `cached` holds the cache entry, if any, for each.
pub(super) fn items(config: &ContainerConfig, cached: &[CacheResult]) -> Vec<Item> {
    let item = |(n, uri): (usize, &Uri)| match cached.get(n) {
        Some(Some(file)) => file.item(uri),
        _ => uri.into(),
    };
    config.command.uris.iter().enumerate().map(item).collect()
}

impl Drop for CachedFile {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.path);
        match &self.tree {
            // If the cache has terminated, the next agent clears the directory.
            Some(tree) => _ = tree.delete.call(path),
            None => _ = fs::remove_file(path),
        }
    }
}

/// `None` if the file could not be cached. The container then fetches it directly and reports any error.
type CacheResult = Option<Arc<CachedFile>>;

enum CacheEntry {
    Pending(Vec<Promise<CacheResult>>),
    Ready { file: Arc<CachedFile>, size: TreeSize },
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
    /// The contents of a cached archive. The name selects the format.
    Extracted {
        archive: PathBuf,
        name: String,
    },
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

    /// Returns the cached file or extracted archive for a URI and the container's user. On a miss, downloads it and
    /// writes the progress to this container's stderr.
    pub(crate) fn get(
        &mut self,
        container: Arc<ContainerConfig>,
        uri: Uri,
        confinement: Confinement,
        ctx: &mut Context<Self>,
    ) -> Future<CacheResult> {
        let content = match split_digest(&uri.value) {
            (_, Some(digest)) => Content::Sha256(digest.to_ascii_lowercase()),
            (_, None) => Content::Uri(uri.value.clone()),
        };
        let key = CacheKey { user: container.user.clone(), account: container.account.clone(), content };
        let Some(file) = self.look_up(&key, ctx) else {
            return self.download(key, &uri.value, container, ctx);
        };
        let keeps_query = self.settings.fetcher.keeps_query;
        let Some(name) = archive_name(&uri, &container.command.uris, keeps_query) else { return file };
        ctx.and_then(file.outcome(), move |cache, archive, ctx| {
            let Ok(Some(archive)) = archive else { return Future::ready(None) };
            let content = Content::Extracted { archive: archive.path.clone(), name: name.clone() };
            let key = CacheKey { content, ..key };
            let tree = cache.look_up(&key, ctx).unwrap_or_else(|| {
                cache.extract(key, Uri { output_file: Some(name), ..uri }, &archive, confinement, ctx)
            });
            // Without a tree, the container extracts the archive itself and reports any error.
            tree.outcome().map(|tree| tree.ok().flatten().or(Some(archive)))
        })
    }

    /// Returns `None` on a miss.
    fn look_up(&mut self, key: &CacheKey, ctx: &mut Context<Self>) -> Option<Future<CacheResult>> {
        // Mark the entry as most recently used.
        self.entries.move_index(self.entries.get_index_of(key)?, self.entries.len() - 1);
        Some(match self.entries.get_mut(key)? {
            CacheEntry::Ready { file, size } => Self::verify(key.clone(), file.clone(), *size, ctx),
            CacheEntry::Pending(waiting) => {
                let (promise, future) = Promise::new();
                waiting.push(promise);
                future
            }
        })
    }

    /// Downloads a file. Several containers may wait for it, so the fetcher is in none of their cgroups.
    fn download(
        &mut self,
        key: CacheKey,
        uri: &str,
        container: Arc<ContainerConfig>,
        ctx: &mut Context<Self>,
    ) -> Future<CacheResult> {
        self.n_files += 1;
        let name = format!("c{}-{}", self.n_files, short_name(uri));
        // User names cannot contain a colon, so no task user shares the agent's directory.
        let of_account = key.account.as_ref().map(|account| format!(":{}", account.uid));
        let directory = of_account.as_deref().or(key.user.as_deref()).unwrap_or(":agent");
        let uri = Uri {
            value: uri.to_owned(),
            extract: Some(false),
            output_file: Some(name.clone()),
            ..Uri::default()
        };
        let config = self.config_of(&key, uri, directory);
        let file = CachedFile { path: config.sandbox.join(name), tree: None };
        self.fill(key, config, file, ctx, move |settings, config| {
            let errors = open_stderr(&container).ok();
            fetch_to_cache(settings, config, Confinement::default(), items(config, &[]), errors)
        })
    }

    /// Extracts a cached archive within the limits of one container, because an archive can take any amount of memory.
    fn extract(
        &mut self,
        key: CacheKey,
        uri: Uri,
        archive: &Arc<CachedFile>,
        confinement: Confinement,
        ctx: &mut Context<Self>,
    ) -> Future<CacheResult> {
        self.n_files += 1;
        // Not in the user's directory, where the user could put a symlink in its place. The name is random, because a
        // previous agent's fetcher may have left a directory behind.
        let config = self.config_of(&key, uri, &format!(":extracted-{}", ctx.uuid()));
        let delete = ctx.defer(|_, path: PathBuf, ctx| drop(ctx.try_blocking(move || clear(&path))));
        let tree = Some(Tree { archive: archive.clone(), delete });
        let (tree, archive) = (CachedFile { path: config.sandbox.clone(), tree }, Some(archive.clone()));
        self.fill(key, config, tree, ctx, move |settings, config| {
            let null = File::options().write(true).open("/dev/null");
            let null =
                null.map_err(|source| SandboxError::Sandbox { what: "`/dev/null`".to_owned(), source })?;
            fetch_to_cache(settings, config, confinement, items(config, &[archive]), Some(null))
        })
    }

    /// Adds an entry for `file`. `spawn` starts the fetcher that creates it, and returns the fetcher's exit.
    fn fill(
        &mut self,
        key: CacheKey,
        config: ContainerConfig,
        file: CachedFile,
        ctx: &mut Context<Self>,
        spawn: impl FnOnce(&ContainerizerSettings, &ContainerConfig) -> Result<Future<Exit>, SandboxError>
        + Send
        + 'static,
    ) -> Future<CacheResult> {
        let (promise, future) = Promise::new();
        self.entries.insert(key.clone(), CacheEntry::Pending(vec![promise]));
        let settings = self.settings.clone();
        let started = ctx.try_blocking(move || spawn(&settings, &config));
        ctx.then(started, move |cache, started, ctx| match started {
            Ok(Ok(exit)) => {
                ctx.then(exit, move |_, exit, ctx| {
                    let size = ctx.try_blocking(move || {
                        let size = file.size().filter(|_| matches!(exit, Ok(Exit { status: 0, .. })));
                        if size.is_none() {
                            // Free the space before the containers fetch the file themselves.
                            clear(&file.path);
                        }
                        size.map(|size| (Arc::new(file), size))
                    });
                    ctx.then(size, move |cache, got, _| cache.filled(key, got.ok().flatten()));
                });
            }
            Ok(Err(error)) => {
                tracing::warn!(error = %with_causes(&error), "cannot start a fetcher for the cache");
                cache.filled(key, None);
            }
            Err(_) => cache.filled(key, None),
        });
        future
    }

    /// Returns a cached file, or evicts it if any of it has been deleted, for example by systemd-tmpfiles(8).
    fn verify(
        key: CacheKey,
        file: Arc<CachedFile>,
        size: TreeSize,
        ctx: &mut Context<Self>,
    ) -> Future<CacheResult> {
        let found = ctx.try_blocking(move || (file.size() == Some(size)).then_some(file));
        ctx.map(found.outcome(), move |cache, found, _| {
            let found = found.ok().flatten();
            if found.is_none()
                && let Some(&CacheEntry::Ready { size, .. }) = cache.entries.get(&key)
            {
                cache.entries.shift_remove(&key);
                cache.used_bytes -= size.bytes;
                cache.evict();
            }
            found
        })
    }

    fn filled(&mut self, key: CacheKey, got: Option<(Arc<CachedFile>, TreeSize)>) {
        let Some(CacheEntry::Pending(waiting)) = self.entries.shift_remove(&key) else { return };
        for promise in waiting {
            promise.set(got.as_ref().map(|(file, _)| file.clone()));
        }
        if let Some((file, size)) = got.filter(|(_, size)| size.bytes <= self.settings.fetcher.cache_bytes) {
            self.entries.insert(key, CacheEntry::Ready { file, size });
            self.used_bytes += size.bytes;
        }
        self.evict();
    }

    /// Counts a container's fetch in the metrics, whether or not it used the cache.
    pub(crate) fn count(&mut self, has_succeeded: bool) {
        if let Some(metrics) = &self.metrics {
            if has_succeeded { &metrics.succeeded } else { &metrics.failed }.inc();
        }
    }

    /// Evicts the least recently used entries, extracted archives first, until the cache is within its size limit.
    fn evict(&mut self) {
        while self.used_bytes > self.settings.fetcher.cache_bytes {
            let oldest = |is_tree| {
                let mut entries = self.entries.values();
                entries.position(
                    |entry| matches!(entry, CacheEntry::Ready { file, .. } if file.is_tree() == is_tree),
                )
            };
            let Some((_, CacheEntry::Ready { size, .. })) =
                oldest(true).or_else(|| oldest(false)).and_then(|at| self.entries.shift_remove_index(at))
            else {
                break;
            };
            self.used_bytes -= size.bytes;
        }
        if let Some(metrics) = &self.metrics {
            metrics.used.set(self.used_bytes as f64);
        }
    }

    /// Returns the config of a pseudo-container, without a command, that fetches `uri` into a directory of the cache.
    fn config_of(&self, key: &CacheKey, uri: Uri, directory: &str) -> ContainerConfig {
        ContainerConfig {
            id: format!("fetcher-{}", self.n_files).into(),
            command: CommandInfo { uris: vec![uri], ..CommandInfo::default() },
            sandbox: self.settings.fetcher.cache.join(directory),
            user: key.user.clone(),
            account: key.account.clone(),
            ..ContainerConfig::default()
        }
    }
}

/// Returns the file name of a URI, without its middle if it is long.
fn short_name(uri: &str) -> String {
    let name: Vec<char> = base_name(uri).chars().collect();
    if name.len() <= 2 * NAME_PART {
        return name.iter().collect();
    }
    name[..NAME_PART].iter().chain(&['_']).chain(&name[name.len() - NAME_PART..]).collect()
}

/// Deletes an entry of the cache, or the whole cache that a previous agent run left behind.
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
