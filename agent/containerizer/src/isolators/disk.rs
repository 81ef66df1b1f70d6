//! What `disk/du` and `disk/xfs` have in common: which directories of a container have which quota, and a thread that compares.
//!
//! The thread looks at all containers, one after the other, with a pause between rounds.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::resources::{Entry, Resources};
use api::v1::resource::disk_info::source;
use api::v1::task_status::Reason;
use api::v1::{ContainerId, Resource, ResourceStatistics, value};
use libprocess::metrics::Metrics;
use libprocess::{Future, Promise};

use super::{Isolator, IsolatorError, Limitation};
use crate::checkpoint::Layout;
use crate::containers::launch::{Preparation, Profile};
use crate::containers::tracker::Stat;
use crate::containers::{Ceiling, ContainerConfig};

const MEGABYTE: f64 = 1024.0 * 1024.0;

/// How often the thread looks whether its agent still runs.
const LOOK: Duration = Duration::from_secs(1);

/// Directories that share a quota: the sandbox with the container's changes to its image, or a volume.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Tree {
    /// The first one exists; others may not.
    pub(super) roots: Vec<PathBuf>,
    /// In bytes; `None` for no limit.
    pub(super) quota: Option<u64>,
}

/// A way to measure trees.
pub(super) trait Meter: Send + Sync + 'static {
    /// The name of its isolator.
    const NAME: &'static str;
    /// Whether it can measure whenever somebody asks.
    const IS_QUICK: bool;

    /// The bytes that a tree uses.
    fn usage(&self, tree: &Tree) -> u64;

    /// A container may use this tree from now on.
    fn limit(&self, _tree: &Tree) -> io::Result<()> {
        Ok(())
    }

    /// See [`Isolator::set_metrics`].
    fn set_metrics(&self, _work_dir: &Path, _metrics: &Metrics) -> bool {
        false
    }

    /// The system calls that containers may make, so that they cannot change what is measured.
    fn system_calls(&self) -> Option<Profile> {
        None
    }
}

#[derive(Default)]
struct Watched {
    sandbox: PathBuf,
    trees: Vec<Tree>,
    used: u64,
    exceeded: Option<Promise<Limitation>>,
}

struct Shared<M> {
    meter: M,
    layout: Layout,
    /// Whether a container that uses more than its quota ends.
    ends: bool,
    containers: Mutex<BTreeMap<ContainerId, Watched>>,
}

pub(super) struct Disks<M>(Arc<Shared<M>>);

impl<M: Meter> Disks<M> {
    #[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
    pub(super) fn start(meter: M, layout: Layout, ends: bool, interval: Duration) -> io::Result<Disks<M>> {
        let shared = Arc::new(Shared { meter, layout, ends, containers: Mutex::default() });
        let weak = Arc::downgrade(&shared);
        std::thread::Builder::new().name("disk".to_owned()).spawn(move || {
            let mut waited = Duration::ZERO;
            while let Some(shared) = weak.upgrade() {
                if waited >= interval {
                    shared.measure_all();
                    waited = Duration::ZERO;
                }
                drop(shared);
                let pause = LOOK.min(interval);
                std::thread::sleep(pause);
                waited += pause;
            }
        })?;
        Ok(Disks(shared))
    }

    /// What runs inside a container writes to its sandbox, so only outermost ones are added.
    fn add(&self, config: &ContainerConfig) -> Result<(), IsolatorError> {
        let trees = trees(&self.0.layout, &config.id, &config.sandbox, &config.resources);
        self.limit(&config.id, &trees)?;
        let watched = Watched { sandbox: config.sandbox.clone(), trees, ..Watched::default() };
        self.0.containers().insert(config.id.clone(), watched);
        Ok(())
    }

    fn limit(&self, id: &ContainerId, trees: &[Tree]) -> Result<(), IsolatorError> {
        trees.iter().try_for_each(|tree| {
            self.0.meter.limit(tree).map_err(|source| {
                let what = format!("limit what {id} uses of the disk at `{}`", tree.roots[0].display());
                IsolatorError { isolator: M::NAME, what, source }
            })
        })
    }
}

fn trees(layout: &Layout, id: &ContainerId, sandbox: &Path, resources: &[Resource]) -> Vec<Tree> {
    let bytes = |entry: &Entry| entry.scalar().map(|amount| (amount.to_f64() * MEGABYTE) as u64);
    let resources = Resources::from_checked(resources);
    let disks: Vec<&Entry> = resources.iter().filter(|entry| entry.name().as_str() == "disk").collect();
    let own: u64 = disks.iter().filter(|it| !it.is_persistent_volume()).filter_map(|it| bytes(it)).sum();
    let roots = vec![sandbox.to_owned(), layout.provisioned(id)];
    let sandbox = Tree { roots, quota: (own > 0).then_some(own) };
    // A mounted disk ends by itself when it is full.
    let is_mounted = |it: &Entry| {
        let source = it.disk().and_then(|disk| disk.source.as_ref());
        source.is_some_and(|source| source.r#type() == source::Type::Mount)
    };
    let volumes = disks.iter().filter(|it| it.is_persistent_volume() && !is_mounted(it));
    let volumes = volumes.filter_map(|it| Some(Tree { roots: vec![layout.volume(it)?], quota: bytes(it) }));
    std::iter::once(sandbox).chain(volumes).collect()
}

impl<M: Meter> Shared<M> {
    fn containers(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Watched>> {
        self.containers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn measure_all(&self) {
        let all: Vec<_> = self.containers().iter().map(|(id, it)| (id.clone(), it.trees.clone())).collect();
        for (id, trees) in all {
            let used: Vec<u64> = trees.iter().map(|tree| self.meter.usage(tree)).collect();
            let mut containers = self.containers();
            let Some(watched) = containers.get_mut(&id) else { continue };
            watched.used = used.iter().sum();
            let over = trees.iter().zip(&used).find(|(tree, used)| tree.quota.is_some_and(|it| **used > it));
            if let Some((tree, used)) = over.filter(|_| self.ends)
                && let Some(exceeded) = watched.exceeded.take()
            {
                exceeded.set(limitation(*used, tree.quota.unwrap_or_default()));
            }
        }
    }
}

fn limitation(used: u64, quota: u64) -> Limitation {
    let megabytes = |bytes: u64| bytes as f64 / MEGABYTE;
    let used_disk = Resource {
        name: "disk".into(),
        r#type: value::Type::Scalar as i32,
        scalar: Some(value::Scalar { value: megabytes(used).ceil() }),
        ..Default::default()
    };
    Limitation {
        reason: Reason::ContainerLimitationDisk,
        resources: vec![used_disk],
        message: format!("Disk usage ({:.0}MB) exceeds quota ({:.0}MB)", megabytes(used), megabytes(quota)),
    }
}

impl<M: Meter> Isolator for Disks<M> {
    fn name(&self) -> &'static str {
        M::NAME
    }

    fn set_metrics(&self, metrics: &Metrics) -> bool {
        self.0.meter.set_metrics(self.0.layout.work_dir(), metrics)
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        if config.id.parent.is_none() {
            // The launcher does the rest for the sandbox.
            fs::create_dir_all(&config.sandbox).map_err(|source| IsolatorError {
                isolator: M::NAME,
                what: format!("make `{}`", config.sandbox.display()),
                source,
            })?;
            self.add(config)?;
        }
        let seccomp = self.0.meter.system_calls().into_iter().collect();
        Ok(Preparation { seccomp, ..Preparation::default() })
    }

    fn resume(&self, config: &ContainerConfig) {
        if config.id.parent.is_none()
            && let Err(error) = self.add(config)
        {
            tracing::warn!(%error, "the container keeps the quota that it had");
        }
    }

    fn watch(&self, container: &ContainerId) -> Option<Future<Limitation>> {
        let (promise, exceeded) = Promise::new();
        self.0.containers().get_mut(container)?.exceeded = Some(promise);
        Some(exceeded)
    }

    fn update(&self, id: &ContainerId, resources: &[Resource], _: Ceiling) -> Result<(), IsolatorError> {
        let Some(sandbox) = self.0.containers().get(id).map(|it| it.sandbox.clone()) else { return Ok(()) };
        let trees = trees(&self.0.layout, id, &sandbox, resources);
        self.limit(id, &trees)?;
        if let Some(watched) = self.0.containers().get_mut(id) {
            watched.trees = trees;
        }
        Ok(())
    }

    fn usage(&self, container: &ContainerId, _: &[Stat], usage: &mut ResourceStatistics) {
        if let Some(watched) = self.0.containers().get(container) {
            let measure = || watched.trees.iter().map(|tree| self.0.meter.usage(tree)).sum();
            usage.disk_used_bytes = Some(if M::IS_QUICK { measure() } else { watched.used });
            usage.disk_limit_bytes = watched.trees.iter().map(|tree| tree.quota).sum();
        }
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.0.containers().remove(container);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sandbox_and_each_volume_have_quotas() {
        let volume = r#"{"name":"disk","type":"SCALAR","scalar":{"value":2},
            "reservations":[{"type":"DYNAMIC","role":"r"}],
            "disk":{"persistence":{"id":"v"},"volume":{"mode":"RW","container_path":"d"}}}"#;
        let mut resources = Resources::parse("disk:1;cpus:1", "*").unwrap().to_messages();
        resources.push(api::json::from_slice(volume.as_bytes()).unwrap());
        let trees = trees(&Layout::new("/w"), &"c".into(), Path::new("/s"), &resources);
        let quotas: Vec<_> = trees.iter().map(|tree| (&*tree.roots[0], tree.quota)).collect();
        let volume = Path::new("/w/volumes/roles/r/v");
        assert_eq!(quotas, [(Path::new("/s"), Some(1 << 20)), (volume, Some(2 << 20))]);
    }
}
