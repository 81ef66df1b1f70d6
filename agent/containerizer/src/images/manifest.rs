//! The documents that describe an image, in the forms of Docker and OCI.
//!
//! The types of the `oci-spec` crate reject documents that these accept: they require `architecture`, `os` and `rootfs`
//! in a config (legacy `docker save` archives have no `rootfs`), and `mediaType` and `size` in every descriptor.

use serde::Deserialize;

use super::platform::Platform;
use crate::plan::ExecutionParameters;

/// An OCI descriptor: a reference to content by its digest.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Descriptor {
    pub(super) digest: String,
    /// In bytes.
    pub(super) size: Option<u64>,
    #[serde(default)]
    pub(super) platform: Option<Platform>,
}

/// An image manifest, or an index of manifests for different platforms.
#[derive(Debug, Deserialize)]
pub(super) struct Manifest {
    pub(super) config: Option<Descriptor>,
    #[serde(default)]
    pub(super) layers: Vec<Descriptor>,
    #[serde(default)]
    pub(super) manifests: Vec<Descriptor>,
}

/// An entry of `manifest.json` in a `docker save` archive.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ArchiveManifest {
    pub(super) config: String,
    pub(super) layers: Vec<String>,
}

/// An image config.
#[derive(Debug, Default, Deserialize)]
pub(super) struct ImageConfig {
    #[serde(default)]
    pub(super) config: Option<ExecutionParameters>,
}

impl Manifest {
    /// Returns the manifest for the host's platform, if this is an index.
    pub(super) fn for_host_platform(&self) -> Option<&Descriptor> {
        let ranked = self.manifests.iter().filter_map(|it| Some((it.platform.as_ref()?.rank()?, it)));
        let exact = ranked.min_by_key(|(rank, _)| *rank).map(|(_, it)| it);
        exact.or_else(|| self.manifests.iter().find(|it| it.platform.is_none()))
    }
}

/// The maximum size of a manifest or an image config, in bytes.
pub(super) const DOCUMENT_MAX: u64 = 8 << 20;
