//! A label on each task that says what it was launched from. After the restore of a backup, the scheduler can so recognize a task
//! that it does not know, and take it back instead of replacing it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use mesos_api::process_options::ResolvedImage;
use mesos_api::v1::{self, Label, TaskInfo};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::Services;
use crate::spec::{HostPort, ServiceSpec, is_default};

const LABEL: &str = "mesos.receipt";

/// What an instance needs besides its spec and its agent.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Receipt {
    /// See [`Services::template_hash`].
    pub(super) template: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) image: Option<ResolvedImage>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) ports: Vec<u16>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) overlay_ip: Option<Ipv4Addr>,
    /// The service's address, which other tasks may have resolved.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) virtual_ip: Option<Ipv4Addr>,
}

impl Receipt {
    pub(super) fn of(task: &v1::Task) -> Option<Receipt> {
        let label = task.labels.as_ref()?.labels.iter().find(|it| it.key == LABEL)?;
        serde_json::from_str(label.value()).ok()
    }
}

impl Services {
    /// Chooses the salt of the template hashes, unless one is stored.
    pub(crate) fn set_salt(&mut self, random: Uuid) {
        if self.salt.is_empty() {
            (self.salt, self.dirty.salt) = (random.to_string(), true);
        }
    }

    /// Returns [`mesos_discovery::ServiceTable::tunnel_key`].
    pub(crate) fn tunnel_key(&self) -> [u8; 6] {
        let hash = Sha256::digest(format!("tunnel_key {}", self.salt));
        std::array::from_fn(|n| hash[n])
    }

    /// Returns the same text for specs whose instances are interchangeable. Viewers see it, so it is salted: they must not be able
    /// to test guesses of a variable's value.
    pub(super) fn template_hash(&self, spec: &ServiceSpec) -> String {
        let mut template = spec.template.clone();
        // A service that is deployed again may get other service ports.
        template
            .network
            .ports
            .iter_mut()
            .filter(|it| it.host != HostPort::Service)
            .for_each(|it| it.service = 0);
        let hash = Sha256::digest(serde_json::json!([self.salt, template, spec.mode]).to_string());
        hash.iter().take(16).map(|byte| format!("{byte:02x}")).collect()
    }

    /// Labels the tasks of new instances.
    pub(super) fn add_receipts<'a>(&mut self, tasks: impl Iterator<Item = &'a mut TaskInfo>) {
        self.assign_addresses();
        let mut hashes = BTreeMap::new();
        for task in tasks {
            let Some((id, instance)) = self.instance(task.task_id.as_str()) else { continue };
            let hash =
                || self.all.get(id).map(|it| self.template_hash(it.spec_of(instance))).unwrap_or_default();
            let receipt = Receipt {
                template: hashes.entry((id, instance.version)).or_insert_with(hash).clone(),
                image: self.stack_of(id).and_then(|it| it.spec_at(id, instance.version)?.image.clone()),
                ports: instance.task.iter().flat_map(|it| &it.ports).copied().collect(),
                overlay_ip: instance.overlay_ip,
                virtual_ip: self.all.get(id).and_then(|it| it.status.virtual_ip).map(|it| it.address),
            };
            let labels = &mut task.labels.get_or_insert_default().labels;
            labels.retain(|it| it.key != LABEL);
            labels.push(Label { key: LABEL.to_owned(), value: serde_json::to_string(&receipt).ok() });
        }
    }
}
