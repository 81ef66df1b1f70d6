//! One version of a service, as a revision of its stack holds it.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesos_api::process_options::ResolvedImage;
use serde::{Deserialize, Serialize};

use super::ids::AgentId;
use crate::core::Timestamp;
use crate::spec::{PathId, ServiceSpec};

/// One version of a service.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Spec {
    /// As the client wrote it, with its role and service ports assigned.
    pub(crate) written: Arc<ServiceSpec>,
    /// Identifies the template by the version that introduced it. Specs with the same template share instances.
    pub(crate) template_id: Timestamp,
    pub(crate) image: Option<ResolvedImage>,
    /// For a one-off service, the agent ID of each instance that has completed with it. See `stacks::one_offs`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) result: Vec<AgentId>,
    /// The version that last changed the template. Unlike `template_id`, it ignores restarts and does not return to an earlier time.
    pub(crate) changed_at: Timestamp,
}

impl Spec {
    pub(crate) fn is_resolved(&self) -> bool {
        self.image.is_some() || self.written.pinned_reference().is_none()
    }

    /// Returns what instances are launched from.
    pub(crate) fn effective(&self, id: &PathId) -> Arc<ServiceSpec> {
        self.image
            .as_ref()
            .map_or_else(|| self.written.clone(), |image| Arc::new(self.written.with_image(id, image)))
    }

    /// Returns the names of the volumes that only the image asks for, by path in the container.
    pub(crate) fn image_volumes(&self, id: &PathId) -> BTreeMap<String, String> {
        let mut volumes = BTreeMap::new();
        if self.image.as_ref().is_some_and(|image| !image.volumes.is_empty()) {
            for (target, mount) in &self.effective(id).template.volumes {
                if !self.written.template.volumes.contains_key(target) {
                    volumes.insert(target.clone(), mount.name.clone());
                }
            }
        }
        volumes
    }

    /// Returns a `VOLUME` of this spec's image that the image of `next` lacks, unless either spec has a mount of its own for it.
    pub(super) fn dropped_volume<'a>(&'a self, next: &'a Spec) -> Option<&'a String> {
        let mut dropped = self.image.as_ref()?.volumes.difference(&next.image.as_ref()?.volumes);
        dropped.find(|path| !self.written.mounts_at(path) && !next.written.mounts_at(path))
    }

    /// Returns whether the instances of one spec would do for the other. That a restart was requested does not matter.
    pub(super) fn has_same_template(&self, other: &Spec) -> bool {
        self.template_id == other.template_id
            || self.image == other.image && self.written.has_same_template(&other.written)
    }
}
