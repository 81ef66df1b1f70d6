//! An image in the store, and the user that a container has in it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use mesos_api::process_options::{ImageHealthCheck, ResolvedImage};
use mesos_api::team_ids::TeamIds;
use mesos_api::v1::ContainerInfo;
use serde::{Deserialize, Deserializer, Serialize};

/// An image that is in the store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Image {
    /// The names of the layers' directories in the store, the lowest one first.
    pub(crate) layers: Vec<String>,
    pub(crate) runtime: ExecutionParameters,
    /// The digest of its manifest or index. An image from an archive has the digest of its layers and config.
    pub(crate) digest: String,
}

impl Image {
    /// Returns the absolute paths of the image's `Volumes`.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = PathBuf> {
        let paths = self.runtime.volumes.keys().map(|path| Path::new("/").join(path).components().collect());
        paths.filter(|path: &PathBuf| path.parent().is_some())
    }

    pub(crate) fn resolved(&self) -> ResolvedImage {
        ResolvedImage {
            digest: self.digest.clone(),
            health_check: self.runtime.healthcheck.clone(),
            volumes: self.volumes().map(|path| path.display().to_string()).collect(),
        }
    }
}

/// Returns the Docker image that a Mesos container requests.
pub(crate) fn image_of(container: Option<&ContainerInfo>) -> Option<&mesos_api::v1::Image> {
    let image = container?.mesos.as_ref()?.image.as_ref()?;
    image.docker.is_some().then_some(image)
}

/// The execution parameters from an image's config.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExecutionParameters {
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) env: Vec<String>,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) entrypoint: Vec<String>,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) cmd: Vec<String>,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) working_dir: String,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) user: String,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) stop_signal: String,
    /// A set of paths. The values are empty objects.
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) volumes: BTreeMap<String, serde_json::Value>,
    pub(crate) labels: Option<BTreeMap<String, String>>,
    pub(crate) healthcheck: Option<ImageHealthCheck>,
}

fn null_is_empty<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Ok(Option::<T>::deserialize(from)?.unwrap_or_default())
}

/// The credentials and home directory of a process in an image.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Account {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// The supplementary groups, including `gid`.
    pub(crate) groups: Vec<u32>,
    pub(crate) home: String,
    /// Whether the task had to run as this host user, although the image is built for another user.
    pub(crate) is_imposed: bool,
    /// Set in a team's user namespace. Otherwise the IDs above are the host's.
    pub(crate) team_ids: Option<TeamIds>,
}

impl Account {
    /// Returns what the host sees of a UID or GID in the container.
    pub(crate) fn host_id(&self, id: u32) -> u32 {
        self.team_ids.map_or(id, |ids| ids.shift(id))
    }

    pub(crate) fn host_groups(&self) -> Vec<u32> {
        self.groups.iter().map(|it| self.host_id(*it)).collect()
    }
}

/// The values of `--image_semantics`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ImageSemantics {
    /// As under `docker run`.
    Docker,
    /// As in Apache Mesos: host users, the sandbox as the default working directory, and SIGTERM.
    Mesos,
}

/// Returns the host's architecture under its Docker name, such as `amd64`.
pub(crate) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
