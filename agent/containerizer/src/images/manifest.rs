//! The documents that describe an image, in the forms of Docker and OCI.

use serde::Deserialize;

use super::Runtime;

/// Something that is named by its hash.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Blob {
    pub(super) digest: String,
    #[serde(default)]
    pub(super) platform: Option<Platform>,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Platform {
    architecture: String,
    os: String,
}

/// A manifest, or a list of manifests for different machines.
#[derive(Debug, Deserialize)]
pub(super) struct Manifest {
    pub(super) config: Option<Blob>,
    #[serde(default)]
    pub(super) layers: Vec<Blob>,
    #[serde(default)]
    pub(super) manifests: Vec<Blob>,
}

/// An entry of `manifest.json` in an archive of `docker save`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Saved {
    pub(super) config: String,
    pub(super) layers: Vec<String>,
}

/// The description of an image.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Config {
    #[serde(default)]
    pub(super) config: Option<Runtime>,
}

/// That of this machine, as Docker calls it.
pub(crate) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

impl Manifest {
    /// The manifest for this machine, if this is a list.
    pub(super) fn for_this_machine(&self) -> Option<&Blob> {
        let fits = |platform: &Platform| platform.architecture == architecture() && platform.os == "linux";
        let exact = self.manifests.iter().find(|it| it.platform.as_ref().is_some_and(fits));
        exact.or_else(|| self.manifests.iter().find(|it| it.platform.is_none()))
    }
}
