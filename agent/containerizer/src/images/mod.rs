//! Images of containers, from archives and registries. All containers share the layers of an image; each has its changes for itself.

mod address;
mod copy;
mod digest;
mod layer;
mod manifest;
mod progress;
mod prune;
mod reference;
mod registry;
mod store;
mod stream;
mod zstd;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use api::v1::{CommandInfo, ContainerInfo, Secret};
use libprocess::metrics::TimerMetric;
use libprocess::{Context, Future, Process, Promise};
use prost::Message;
use serde::{Deserialize, Serialize};

pub(super) use self::copy::copy;
pub(super) use self::manifest::architecture;
use self::progress::{Open, Progress};
pub use self::prune::ImageGcConfig;
use self::prune::InUse;
pub(super) use self::prune::LAYERS;
pub(super) use self::reference::Reference;
pub(super) use self::registry::account;
use self::store::Store;
pub(super) use self::store::make_private;
use super::isolators::secrets::Secrets;
use super::launch::Program;
use super::long_wait::on_own_thread;

/// How soon a garbage collection that pulls have prevented is tried again. A whole interval later, there may be a pull again.
const GC_RETRY: Duration = Duration::from_secs(10);

/// What the flags say about images.
#[derive(Debug, Clone)]
pub(crate) struct ImageSettings {
    /// `--docker_store_dir`
    pub(crate) store: PathBuf,
    /// `--docker_registry`: an address, or a directory of archives.
    pub(crate) registry: String,
    /// `--docker_registry_mirrors`
    pub(crate) mirrors: String,
    /// `--docker_config`: the JSON with credentials.
    pub(crate) accounts: Option<String>,
    /// Where tasks find theirs.
    pub(crate) secrets: Secrets,
    pub(crate) stall: Duration,
    /// Where the root file systems of containers are.
    pub(crate) provisioned: PathBuf,
    /// `--image_gc_config`; `None` removes images only when somebody asks for it.
    pub(crate) gc: Option<ImageGcConfig>,
}

impl ImageSettings {
    /// The JSON with the credentials that come with an image.
    fn accounts_in(&self, secret: &Secret) -> Result<String, String> {
        let text = String::from_utf8(self.secrets.resolve(secret)?).map_err(|_| "it is not text in UTF-8")?;
        match serde_json::from_str::<serde_json::Value>(&text) {
            Ok(value) if value.is_object() => Ok(text),
            _ => Err("it is not the JSON that `docker login` writes".to_owned()),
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
            provisioned: directory.join("provisioned"),
            gc: None,
        }
    }
}

/// What an image says about the programs in it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Runtime {
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) env: Vec<String>,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) entrypoint: Vec<String>,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) cmd: Vec<String>,
    pub(crate) working_dir: String,
    pub(crate) labels: Option<BTreeMap<String, String>>,
}

fn null_is_empty<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// An image that is in the store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Image {
    /// The names of the layers' directories in the store, the lowest one first.
    pub(crate) layers: Vec<String>,
    pub(crate) runtime: Runtime,
}

pub(super) type Pulled = Result<Arc<Image>, String>;

/// The image that a container asks for.
pub(super) fn image_of(container: Option<&ContainerInfo>) -> Option<&api::v1::Image> {
    let image = container?.mesos.as_ref()?.image.as_ref()?;
    image.docker.is_some().then_some(image)
}

/// The name of an image, and the credentials for it, encoded: a container that brings none must not wait for those of another.
type Key = (String, Option<Vec<u8>>);

/// The images of an agent. One download serves all who wait for an image.
pub(super) struct Images {
    store: Store,
    in_use: InUse,
    waiting: BTreeMap<Key, Waiting>,
}

/// The containers that wait for one image.
struct Waiting {
    promises: Vec<Promise<Pulled>>,
    /// To the pull.
    listeners: Sender<Open>,
}

impl Images {
    pub(super) fn new(settings: ImageSettings) -> Images {
        Images { store: Store::new(settings), in_use: InUse::default(), waiting: BTreeMap::new() }
    }

    /// Pulls an image if it is not there, or if there may be a newer version. `errors` is told how far it is.
    pub(super) fn get(
        &mut self,
        image: api::v1::Image,
        errors: Open,
        ctx: &mut Context<Self>,
    ) -> Future<Pulled> {
        let fresh = !image.cached();
        let docker = image.docker.unwrap_or_default();
        let reference = match docker.name.parse::<Reference>() {
            Ok(reference) => reference,
            Err(why) => return Future::ready(Err(why)),
        };
        let (promise, pulled) = Promise::new();
        let key = (reference.to_string(), docker.config.as_ref().map(Message::encode_to_vec));
        if let Some(waiting) = self.waiting.get_mut(&key) {
            waiting.promises.push(promise);
            // An error means that the pull is over, and has nothing more to say.
            let _ = waiting.listeners.send(errors);
            return pulled;
        }
        let (listeners, listening) = channel();
        let _ = listeners.send(errors);
        self.waiting.insert(key.clone(), Waiting { promises: vec![promise], listeners });
        let (store, in_use) = (self.store.clone(), self.in_use.clone());
        let timer = pull_timer(ctx);
        let done = on_own_thread(ctx, move || -> Pulled {
            let _held = in_use.hold();
            let pull = || -> Result<Image, String> {
                let accounts = docker.config.as_ref().map(|config| store.settings.accounts_in(config));
                let accounts = accounts.transpose().map_err(|why| format!("the image's `config`: {why}"))?;
                let stopwatch = timer.start();
                let pulled = store.pull(&reference, accounts.as_deref(), &Progress::new(listening));
                stopwatch.stop();
                pulled
            };
            let found = if fresh { None } else { store.find(&reference) };
            let image = Arc::new(found.map_or_else(pull, Ok)?);
            in_use.add(&image);
            Ok(image)
        });
        ctx.then(done, move |images, done, _| {
            let outcome = done.unwrap_or_else(|_| Err("the agent ends".to_owned()));
            for promise in images.waiting.remove(&key).into_iter().flat_map(|it| it.promises) {
                promise.set(outcome.clone());
            }
        });
        pulled
    }

    /// Removes all images but these, and those that containers use.
    pub(super) fn prune(
        &mut self,
        excluded: &[String],
        ctx: &mut Context<Self>,
    ) -> Future<Result<(), String>> {
        let always = self.store.settings.gc.as_ref().map_or(Ok(Vec::new()), ImageGcConfig::excluded);
        let excluded: Result<Vec<Reference>, _> = excluded.iter().map(|name| name.parse()).collect();
        let excluded = match (always, excluded) {
            (Ok(always), Ok(excluded)) => [always, excluded].concat(),
            (Err(why), _) | (_, Err(why)) => return Future::ready(Err(why)),
        };
        let (store, in_use) = (self.store.clone(), self.in_use.clone());
        ctx.blocking(move || {
            let n_removed = store.prune(&in_use, &excluded)?;
            tracing::info!(images = n_removed, "removed images that no container uses");
            Ok(())
        })
    }

    /// Looks at the disk after the interval, or after `at_most`.
    fn watch_disk(&mut self, at_most: Duration, ctx: &mut Context<Self>) {
        let Some(gc) = self.store.settings.gc.clone() else { return };
        ctx.delay(gc.interval().min(at_most), move |images, ctx| {
            let store = images.store.settings.store.clone();
            let is_due = ctx.blocking(move || gc.is_due(&store));
            ctx.then(is_due, |images, is_due, ctx| {
                let pruned = match is_due {
                    Ok(true) => images.prune(&[], ctx),
                    _ => Future::ready(Ok(())),
                };
                ctx.then(pruned, |images, pruned, ctx| {
                    if let Ok(Err(error)) = pruned {
                        tracing::warn!(error, "the disk is full, and no images were removed");
                        return images.watch_disk(GC_RETRY, ctx);
                    }
                    images.watch_disk(Duration::MAX, ctx);
                });
            });
        });
    }
}

fn pull_timer(ctx: &Context<Images>) -> TimerMetric {
    ctx.metrics().timer("containerizer/mesos/provisioner/docker_store/image_pull", Duration::from_secs(3600))
}

impl Process for Images {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        pull_timer(ctx);
        let (store, in_use) = (self.store.clone(), self.in_use.clone());
        drop(ctx.blocking(move || store.clear(&in_use)));
        self.watch_disk(Duration::MAX, ctx);
    }
}

impl Runtime {
    /// The program of a container, as Mesos combines its command with that of the image.
    pub(crate) fn program(&self, command: &CommandInfo) -> Result<Program, String> {
        if command.shell.unwrap_or(true) && command.value.is_some() {
            return Program::of(command).ok_or_else(|| "the command is empty".to_owned());
        }
        // Without a shell, the first argument is the name of the program.
        let given = || command.arguments.iter().skip(usize::from(command.value.is_some())).cloned();
        let words: Vec<String> = match &command.value {
            Some(value) => std::iter::once(value.clone()).chain(given()).collect(),
            None if !self.entrypoint.is_empty() => {
                let arguments =
                    if command.arguments.is_empty() { self.cmd.clone() } else { command.arguments.clone() };
                self.entrypoint.iter().cloned().chain(arguments).collect()
            }
            None if command.arguments.is_empty() => self.cmd.clone(),
            None => self.cmd.iter().take(1).cloned().chain(given()).collect(),
        };
        let path = words.first().cloned();
        let path = path.ok_or("neither the command nor the image names a program")?;
        Ok(Program { path, arguments: words })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_and_that_of_the_image_are_combined() {
        let words = |words: &[&str]| -> Vec<String> { words.iter().map(|it| (*it).to_owned()).collect() };
        let both = Runtime { entrypoint: words(&["/run"]), cmd: words(&["-v"]), ..Default::default() };
        let only_cmd = Runtime { cmd: words(&["/cmd", "-v"]), ..Default::default() };
        let command = |value: Option<&str>, arguments: &[&str]| CommandInfo {
            shell: Some(false),
            value: value.map(str::to_owned),
            arguments: words(arguments),
            ..Default::default()
        };
        let of = |image: &Runtime, command: &CommandInfo| {
            image.program(command).map(|program| program.arguments.join(" "))
        };
        assert_eq!(of(&both, &command(None, &[])).unwrap(), "/run -v");
        assert_eq!(of(&both, &command(None, &["a"])).unwrap(), "/run a");
        assert_eq!(of(&only_cmd, &command(None, &[])).unwrap(), "/cmd -v");
        assert_eq!(of(&both, &command(Some("/bin/x"), &["x", "y"])).unwrap(), "/bin/x y");
        assert!(of(&Runtime::default(), &command(None, &[])).is_err());
        let shell = CommandInfo { value: Some("echo $A".into()), ..Default::default() };
        assert_eq!(of(&both, &shell).unwrap(), "sh -c echo $A");
    }
}
