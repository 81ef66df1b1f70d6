//! The settings of a service that Marathon's format lacks. Compose files and the CLI's flags translate to them.

pub mod image;
pub mod lifecycle;
pub mod network;
pub mod process;
pub mod update;
pub mod volumes;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The `extensions` field of an app.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Extensions {
    /// How instances are replaced. `None` keeps Marathon's behaviour.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update: Option<update::UpdatePolicy>,
    /// What the service takes from its image. With `None`, each instance uses the tag, as in Marathon.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<image::ImageSettings>,
    /// Where and when instances run.
    #[serde(skip_serializing_if = "is_default")]
    pub lifecycle: lifecycle::Lifecycle,
    /// The service's stable addresses.
    #[serde(skip_serializing_if = "is_default")]
    pub network: network::Addresses,
    /// The settings of each instance's process.
    #[serde(skip_serializing_if = "is_default")]
    pub process: process::Process,
    /// The mounts of named volumes, by path in the container.
    #[serde(skip_serializing_if = "is_default")]
    pub volumes: BTreeMap<String, volumes::VolumeMount>,
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
