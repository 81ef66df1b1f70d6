//! The code that `disk/du` and `disk/xfs` share: maps a container's directories to quotas, and runs a thread
//! that checks usage against them.
//!
//! The thread measures all containers sequentially and sleeps between rounds.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use libprocess::metrics::Metrics;
use libprocess::{Future, Promise};
use mesos_api::resources::{Entry, Resources};
use mesos_api::v1::resource::disk_info::source;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, Resource, ResourceStatistics, value};
use mesos_checkpoint::Layout;
use mesos_process_tree::Stat;

use crate::plan::{
    ContainerConfig, Isolator, IsolatorError, Limitation, Preparation, Profile, ResourceLimits,
};

const MEGABYTE: f64 = 1024.0 * 1024.0;

/// How often the thread checks whether the isolator has been dropped.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Directories that share one quota: the sandbox plus the container's writable image layer, or a persistent
/// volume.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct QuotaTree {
    /// The first directory always exists; the others may not.
    pub(crate) roots: Vec<PathBuf>,
    /// In bytes. `None` means unlimited.
    pub(crate) quota: Option<u64>,
}

/// A backend that measures, and optionally limits, disk usage.
pub(super) trait DiskMeter: Send + Sync + 'static {
    /// The name of the isolator.
    const NAME: &'static str;
    /// Whether measuring is cheap enough to do on every usage request.
    const IS_QUICK: bool;

    /// Returns the number of bytes that the directories use.
    fn usage(&self, tree: &QuotaTree) -> u64;

    /// Applies the quota before a container uses the directories.
    fn limit(&self, _tree: &QuotaTree) -> io::Result<()> {
        Ok(())
    }

    /// See [`Isolator::set_metrics`].
    fn set_metrics(&self, _work_dir: &Path, _metrics: &Metrics) -> bool {
        false
    }

    /// Returns a seccomp profile that stops containers from tampering with the accounting.
    fn system_calls(&self) -> Option<Profile> {
        None
    }
}

#[derive(Default)]
struct Watched {
    sandbox: PathBuf,
    trees: Vec<QuotaTree>,
    used: u64,
    exceeded: Option<Promise<Limitation>>,
}

struct Shared<M> {
    meter: M,
    layout: Layout,
    /// Whether a container that exceeds its quota is killed.
    kills: bool,
    containers: Mutex<BTreeMap<ContainerId, Watched>>,
}

pub(super) struct DiskIsolator<M>(Arc<Shared<M>>);

impl<M: DiskMeter> DiskIsolator<M> {
    #[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
    pub(super) fn start(
        meter: M,
        layout: Layout,
        kills: bool,
        interval: Duration,
    ) -> io::Result<DiskIsolator<M>> {
        let shared = Arc::new(Shared { meter, layout, kills, containers: Mutex::default() });
        let weak = Arc::downgrade(&shared);
        std::thread::Builder::new().name("disk".to_owned()).spawn(move || {
            let mut waited = Duration::ZERO;
            while let Some(shared) = weak.upgrade() {
                if waited >= interval {
                    shared.measure_all();
                    waited = Duration::ZERO;
                }
                drop(shared);
                let pause = POLL_INTERVAL.min(interval);
                std::thread::sleep(pause);
                waited += pause;
            }
        })?;
        Ok(DiskIsolator(shared))
    }

    /// Starts tracking a top-level container. Nested containers write inside its sandbox and count against
    /// its quota.
    fn add(&self, config: &ContainerConfig) -> Result<(), IsolatorError> {
        let trees = trees(&self.0.layout, &config.id, &config.sandbox, &config.resources);
        self.limit(&config.id, &trees)?;
        let watched = Watched { sandbox: config.sandbox.clone(), trees, ..Watched::default() };
        self.0.containers().insert(config.id.clone(), watched);
        Ok(())
    }

    fn limit(&self, id: &ContainerId, trees: &[QuotaTree]) -> Result<(), IsolatorError> {
        trees.iter().try_for_each(|tree| {
            self.0.meter.limit(tree).map_err(|source| {
                let what = format!("set the disk quota of {id} at `{}`", tree.roots[0].display());
                IsolatorError { isolator: M::NAME, what, source }
            })
        })
    }
}

fn bytes(entry: &Entry) -> Option<u64> {
    entry.scalar().map(|amount| (amount.to_f64() * MEGABYTE) as u64)
}

fn disks(resources: &Resources) -> impl Iterator<Item = &Entry> {
    resources.iter().filter(|entry| entry.name().as_str() == "disk")
}

/// Returns the directories that are deleted with a top-level container, and what it has requested for them.
pub(crate) fn own_tree(
    layout: &Layout,
    id: &ContainerId,
    sandbox: &Path,
    resources: &[Resource],
) -> QuotaTree {
    let resources = Resources::from_checked(resources);
    let own: u64 = disks(&resources).filter(|it| !it.is_persistent_volume()).filter_map(bytes).sum();
    QuotaTree { roots: vec![sandbox.to_owned(), layout.provisioned(id)], quota: (own > 0).then_some(own) }
}

fn trees(layout: &Layout, id: &ContainerId, sandbox: &Path, resources: &[Resource]) -> Vec<QuotaTree> {
    let sandbox = own_tree(layout, id, sandbox, resources);
    let resources = Resources::from_checked(resources);
    // A `MOUNT` disk needs no quota, because its own size is the limit.
    let is_mounted = |it: &Entry| {
        let source = it.disk().and_then(|disk| disk.source.as_ref());
        source.is_some_and(|source| source.r#type() == source::Type::Mount)
    };
    let volumes = disks(&resources).filter(|it| it.is_persistent_volume() && !is_mounted(it));
    let volumes =
        volumes.filter_map(|it| Some(QuotaTree { roots: vec![layout.volume(it)?], quota: bytes(it) }));
    std::iter::once(sandbox).chain(volumes).collect()
}

impl<M: DiskMeter> Shared<M> {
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
            if let Some((tree, used)) = over.filter(|_| self.kills)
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

impl<M: DiskMeter> Isolator for DiskIsolator<M> {
    fn name(&self) -> &'static str {
        M::NAME
    }

    fn set_metrics(&self, metrics: &Metrics) -> bool {
        self.0.meter.set_metrics(self.0.layout.work_dir(), metrics)
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        if config.id.parent.is_none() {
            // The launcher finishes setting up the sandbox.
            fs::create_dir_all(&config.sandbox).map_err(|source| IsolatorError {
                isolator: M::NAME,
                what: format!("create `{}`", config.sandbox.display()),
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
            tracing::warn!(%error, "the container keeps its previous quota");
        }
    }

    fn watch(&self, container: &ContainerId) -> Option<Future<Limitation>> {
        let (promise, exceeded) = Promise::new();
        self.0.containers().get_mut(container)?.exceeded = Some(promise);
        Some(exceeded)
    }

    fn update(
        &self,
        id: &ContainerId,
        resources: &[Resource],
        _: ResourceLimits,
    ) -> Result<(), IsolatorError> {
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
        resources.push(mesos_api::json::from_slice(volume.as_bytes()).unwrap());
        let trees = trees(&Layout::new("/w"), &"c".into(), Path::new("/s"), &resources);
        let quotas: Vec<_> = trees.iter().map(|tree| (&*tree.roots[0], tree.quota)).collect();
        let volume = Path::new("/w/volumes/roles/r/v");
        assert_eq!(quotas, [(Path::new("/s"), Some(1 << 20)), (volume, Some(2 << 20))]);
    }
}
