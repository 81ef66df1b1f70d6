//! Container images from registries and local archives. Containers share an image's layers, and each has its
//! own writable layer.

mod accounts;
mod address;
mod attributes;
mod command;
mod compression;
pub(crate) mod copy;
mod credentials;
mod digest;
mod error;
pub mod fetcher;
pub(crate) mod http;
mod layer;
mod manifest;
mod platform;
mod progress;
mod prune;
mod pull;
mod read_ahead;
mod reference;
mod registry;
mod stack;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use libprocess::metrics::TimerMetric;
use libprocess::{Context, Future, Process, Promise};
use mesos_api::v1::Secret;
use prost::Message;

pub(super) use self::accounts::{AccountError, UserDatabase};
pub(crate) use self::command::stop_signal_of;
pub use self::command::{ImageCommand, RuntimeError};
pub(super) use self::copy::copy;
pub use self::credentials::DockerConfig;
pub(super) use self::credentials::{Credentials, account};
use self::error::{CredentialsError, PullError};
use self::progress::{Open, Progress};
pub(super) use self::prune::LAYERS;
pub use self::prune::{GcConfigError, ImageGcConfig, PruneError};
pub(crate) use self::pull::{PullPolicy, PulledImage};
pub use self::reference::InvalidReference;
pub(super) use self::reference::Reference;
use self::store::Store;
pub(crate) use self::store::Tenant;
use crate::host::long_wait::on_own_thread;
use crate::host::secrets::Secrets;

/// The image settings from the agent's flags.
#[derive(Debug, Clone)]
pub struct ImageSettings {
    /// `--docker_store_dir`
    pub store: PathBuf,
    /// `--docker_registry`: a URL, or a directory of archives.
    pub registry: String,
    /// `--docker_registry_mirrors`
    pub mirrors: String,
    /// `--docker_config`
    pub accounts: Option<DockerConfig>,
    /// Resolves the registry credentials that tasks pass as secrets.
    pub secrets: Secrets,
    /// `--fetcher_stall_timeout`: how long a registry may send no data.
    pub stall: Duration,
    /// `--image_pull_timeout`
    pub pull_timeout: Duration,
    /// The directory that holds the containers' root filesystems.
    pub provisioned: PathBuf,
    /// `--gc_disk_headroom`
    pub headroom: f64,
    /// `--image_gc_config`. With `None`, images are only pruned on request, and when the disk is nearly full.
    pub gc: Option<ImageGcConfig>,
}

impl ImageSettings {
    /// Resolves an image's `config` secret to the Docker config JSON with its credentials.
    fn resolve_credentials(&self, secret: &Secret) -> Result<String, CredentialsError> {
        let text = String::from_utf8(self.secrets.resolve(secret)?).map_err(|_| CredentialsError::NotUtf8)?;
        match serde_json::from_str::<serde_json::Value>(&text) {
            Ok(value) if value.is_object() => Ok(text),
            _ => Err(CredentialsError::NotDockerConfig),
        }
    }
}

#[cfg(test)]
impl ImageSettings {
    pub(crate) fn in_directory(directory: &std::path::Path) -> ImageSettings {
        ImageSettings {
            store: directory.join("store"),
            registry: String::new(),
            mirrors: String::new(),
            accounts: None,
            secrets: Secrets::default(),
            stall: Duration::from_secs(60),
            pull_timeout: Duration::from_secs(600),
            provisioned: directory.join("provisioned"),
            headroom: 0.0,
            gc: None,
        }
    }
}

/// The outcome of a pull, shared by all containers that wait for the image.
pub(super) type PullResult = Result<PulledImage, Arc<PullError>>;

/// An image name, its encoded credentials, its tenant and its policy. A container without credentials must not share a pull that
/// uses another container's.
type PullKey = (String, Option<Vec<u8>>, Tenant, PullPolicy);

fn key_of(image: &mesos_api::v1::Image, tenant: Tenant, policy: PullPolicy) -> PullKey {
    let docker = image.docker.as_ref();
    let credentials = docker.and_then(|it| it.config.as_ref()).map(Message::encode_to_vec);
    (docker.map(|it| it.name.clone()).unwrap_or_default(), credentials, tenant, policy)
}

/// The actor that manages an agent's images. Concurrent requests for an image share one pull.
pub(super) struct Images {
    store: Store,
    waiting: BTreeMap<PullKey, PendingPull>,
}

/// The containers that wait for one image.
struct PendingPull {
    promises: Vec<Promise<PullResult>>,
    progress: Arc<Progress>,
}

impl Images {
    pub(super) fn new(settings: ImageSettings) -> Images {
        Images { store: Store::new(settings), waiting: BTreeMap::new() }
    }

    /// Returns an image, pulling it if necessary. Progress is written to `errors`.
    pub(super) fn get(
        &mut self,
        image: mesos_api::v1::Image,
        tenant: Tenant,
        policy: PullPolicy,
        errors: Open,
        ctx: &mut Context<Self>,
    ) -> Future<PullResult> {
        let key = key_of(&image, tenant, policy);
        let docker = image.docker.unwrap_or_default();
        let reference = match docker.name.parse::<Reference>() {
            Ok(reference) => reference,
            Err(error) => return Future::ready(Err(Arc::new(error.into()))),
        };
        let (promise, pulled) = Promise::new();
        if let Some(waiting) = self.waiting.get_mut(&key) {
            waiting.promises.push(promise);
            waiting.progress.state().listeners.push(errors);
            return pulled;
        }
        let progress = Arc::new(Progress::default());
        progress.state().listeners.push(errors);
        self.waiting.insert(key.clone(), PendingPull { promises: vec![promise], progress: progress.clone() });
        let overdue = key.clone();
        let deadline =
            ctx.timeout(self.store.settings.pull_timeout, move |images, _| images.time_out(&overdue));
        let store = Store { tenant, ..self.store.clone() };
        let timer = pull_timer(ctx);
        let done = on_own_thread(ctx, move || -> PullResult {
            if policy == PullPolicy::PreferStored
                && let Some(image) = store.find(&reference)
            {
                return Ok(image.into());
            }
            let accounts = docker.config.as_ref().map(|config| store.settings.resolve_credentials(config));
            let accounts = accounts.transpose().map_err(PullError::from)?;
            let stopwatch = timer.start();
            let pull = || store.pull(&reference, accounts.as_deref(), policy, &progress);
            let pulled = match pull() {
                Err(error) if error.is_out_of_space() && progress.pruned.set(()).is_ok() => {
                    store.prune_or_warn();
                    pull()
                }
                pulled => pulled,
            };
            stopwatch.stop();
            Ok(pulled?)
        });
        ctx.then(done, move |images, done, _| {
            // After a timeout, the key may belong to a newer pull.
            if deadline.cancel() {
                images.complete(&key, &done.unwrap_or_else(|_| Err(Arc::new(PullError::ShuttingDown))));
            }
        });
        pulled
    }

    fn time_out(&mut self, key: &PullKey) {
        let Some(PendingPull { progress, .. }) = self.waiting.get(key) else { return };
        progress.state().is_cancelled = true;
        let timeout = mesos_api::duration::format(self.store.settings.pull_timeout);
        let error = PullError::TimedOut { image: key.0.clone(), timeout, progress: progress.summary() };
        self.complete(key, &Err(Arc::new(error)));
    }

    fn complete(&mut self, key: &PullKey, result: &PullResult) {
        for promise in self.waiting.remove(key).into_iter().flat_map(|it| it.promises) {
            promise.set(result.clone());
        }
    }

    /// Describes the pull of an image, or returns `None` if the image is not being pulled.
    pub(super) fn progress(
        &self,
        image: &mesos_api::v1::Image,
        tenant: Tenant,
        policy: PullPolicy,
    ) -> Option<String> {
        let key = key_of(image, tenant, policy);
        let pull = self.waiting.get(&key).filter(|it| it.progress.state().has_started)?;
        Some(format!("pulling {}: {}", key.0, pull.progress.summary()))
    }

    /// Replaces the digests of the images that count as used.
    pub(super) fn keep(&mut self, digests: BTreeSet<String>) {
        self.store.in_use.keep(digests);
    }

    /// Removes every image that is neither excluded nor used.
    pub(super) fn prune(
        &mut self,
        excluded: &[String],
        ctx: &mut Context<Self>,
    ) -> Future<Result<(), PruneError>> {
        let excluded = match excluded.iter().map(|name| name.parse()).collect() {
            Ok(excluded) => excluded,
            Err(error) => return Future::ready(Err(PruneError::ExcludedImage(error))),
        };
        let store = self.store.clone();
        ctx.try_blocking(move || store.prune(excluded))
    }

    /// Checks the disk at the interval of `--image_gc_config`.
    fn watch_disk(&mut self, ctx: &mut Context<Self>) {
        let Some(gc) = self.store.settings.gc.clone() else { return };
        ctx.delay(gc.interval(), move |images, ctx| {
            let store = images.store.clone();
            let checked = ctx.try_blocking(move || {
                if gc.is_due(&store.settings.store) {
                    store.prune_or_warn();
                }
            });
            ctx.then(checked, |images, _, ctx| images.watch_disk(ctx));
        });
    }
}

fn pull_timer(ctx: &Context<Images>) -> TimerMetric {
    ctx.metrics().timer("containerizer/mesos/provisioner/docker_store/image_pull", Duration::from_secs(3600))
}

impl Process for Images {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        pull_timer(ctx);
        let store = self.store.clone();
        drop(ctx.try_blocking(move || store.clear_staging()));
        self.watch_disk(ctx);
    }
}
