//! Which services a volume ties together, and which of them still write to it.
//!
//! A thousand services can share one volume. So each answer is worked out once for a round of offers, and not once for each service.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use super::mounted;
use crate::core::{ManagedService, Services};
use crate::spec::{PathId, ServiceSpec};

/// Volumes that have to be on one machine, because a chain of services that mount them connects them.
#[derive(Default)]
pub(super) struct VolumeGroup {
    pub(super) paths: BTreeSet<String>,
    /// The largest size that a service asks for, in MB, by path.
    pub(super) sizes: BTreeMap<String, u64>,
    /// The latest specs of its services that have shipped files.
    pub(super) with_files: Vec<Arc<ServiceSpec>>,
    /// The latest specs of its services that not every machine can run.
    pub(super) choosy: Vec<Arc<ServiceSpec>>,
}

/// The answers so far. They hold until a spec changes, or an instance is stopped.
#[derive(Default)]
pub(in crate::core) struct Sharing {
    groups: BTreeMap<String, Rc<VolumeGroup>>,
    leaving_writers: BTreeMap<String, Vec<PathId>>,
}

impl Sharing {
    pub(super) fn group_of(&mut self, services: &Services, path: &str) -> Rc<VolumeGroup> {
        if let Some(group) = self.groups.get(path) {
            return group.clone();
        }
        let group = Rc::new(services.volume_group(path));
        self.groups.extend(group.paths.iter().map(|path| (path.clone(), group.clone())));
        group
    }

    /// Returns whether another service than `id` still writes to the volume `path`, although that instance is being stopped or its
    /// latest spec does not write there. It may be the same program under its former name.
    pub(super) fn has_leaving_writer(&mut self, services: &Services, id: &PathId, path: String) -> bool {
        let writers =
            self.leaving_writers.entry(path).or_insert_with_key(|path| services.leaving_writers(path));
        writers.iter().any(|writer| writer != id)
    }

    /// Call this when an instance may start with an earlier spec than the latest.
    pub(super) fn forget_writers(&mut self) {
        self.leaving_writers.clear();
    }
}

impl Services {
    pub(super) fn volume_group(&self, path: &str) -> VolumeGroup {
        let mut group = VolumeGroup { paths: [path.to_owned()].into(), ..VolumeGroup::default() };
        let mut unvisited = vec![path.to_owned()];
        let mut members = BTreeSet::new();
        while let Some(path) = unvisited.pop() {
            for (id, managed) in self.users_of_volume(&path) {
                // With the volumes of its image.
                let (spec, _) = managed.launched_as(managed.latest());
                if members.contains(id) || !mounted(id, &spec).contains(&path) {
                    continue;
                }
                members.insert(id);
                unvisited.extend(group.add(id, spec));
            }
        }
        group
    }

    fn leaving_writers(&self, path: &str) -> Vec<PathId> {
        // `users_of_volume` would leave out the services that are being deleted.
        let users = self.index.volume_users(path).filter_map(|id| self.all.get_key_value(id));
        let leaving = users
            .filter(|(id, managed)| managed.has_live_task() && self.is_leaving_writer(id, managed, path));
        leaving.map(|(id, _)| id.clone()).collect()
    }

    fn is_leaving_writer(&self, id: &PathId, managed: &ManagedService, path: &str) -> bool {
        // Until its image is resolved, a spec lacks the image's volumes, and replaces nothing.
        let latest = self
            .spec(id)
            .and_then(|spec| if spec.is_resolved() { Some(spec) } else { self.current_spec(id) });
        let keeps_writing =
            latest.is_some_and(|spec| spec.effective(id).written_volume_paths(id).contains(path));
        managed.instances.values().any(|instance| {
            let is_alive = instance.task.as_ref().is_some_and(|task| !task.has_terminated());
            let mut mounts = managed.spec_of(instance).template.volumes.values();
            let writes = mounts.any(|mount| !mount.read_only && mount.path(id) == path);
            is_alive && writes && (instance.is_being_killed() || !keeps_writing)
        })
    }
}

impl VolumeGroup {
    /// Adds the service `id`. Returns the paths that are new to the group.
    fn add(&mut self, id: &PathId, spec: Arc<ServiceSpec>) -> Vec<String> {
        let mut new_paths = Vec::new();
        for mount in spec.template.volumes.values() {
            let path = mount.path(id);
            if let Some(size) = mount.size {
                let largest = self.sizes.entry(path.clone()).or_default();
                *largest = size.max(*largest);
            }
            if self.paths.insert(path.clone()) {
                new_paths.push(path);
            }
        }
        if !spec.template.files.is_empty() {
            self.with_files.push(spec.clone());
        }
        if !spec.template.constraints.is_empty() || !spec.template.resources.gpus.is_none() {
            self.choosy.push(spec);
        }
        new_paths
    }
}
