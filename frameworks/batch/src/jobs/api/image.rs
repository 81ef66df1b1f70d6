//! Container images in Metronome's JSON format.

use mesos_services::definition::{Docker, Parameter};
use serde::{Deserialize, Serialize};

/// An image that runs on the Docker containerizer.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct DockerSpec {
    image: String,
    #[serde(default, skip_serializing_if = "is_false")]
    force_pull_image: bool,
    #[serde(default, skip_serializing_if = "is_false")]
    privileged: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    parameters: Vec<Parameter>,
}

fn is_false(it: &bool) -> bool {
    !it
}

/// An image that runs on the Mesos containerizer (Universal Container Runtime).
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Ucr {
    image: Image,
    #[serde(default)]
    privileged: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Image {
    id: String,
    #[serde(default = "Image::docker")]
    kind: String,
    #[serde(default)]
    force_pull: bool,
}

impl Ucr {
    /// Returns the path of a field that has an unsupported value.
    pub(super) fn unsupported_field(&self) -> Option<&'static str> {
        let kind = (!self.image.kind.eq_ignore_ascii_case("docker")).then_some("ucr/image/kind");
        kind.or(self.privileged.then_some("ucr/privileged"))
    }
}

impl Image {
    fn docker() -> String {
        "docker".to_owned()
    }
}

impl From<DockerSpec> for Docker {
    fn from(it: DockerSpec) -> Docker {
        Docker {
            image: it.image,
            force_pull_image: it.force_pull_image,
            privileged: it.privileged,
            parameters: it.parameters,
            pull_config: None,
        }
    }
}

impl From<Docker> for DockerSpec {
    fn from(it: Docker) -> DockerSpec {
        DockerSpec {
            image: it.image,
            force_pull_image: it.force_pull_image,
            privileged: it.privileged,
            parameters: it.parameters,
        }
    }
}

impl From<Ucr> for Docker {
    fn from(it: Ucr) -> Docker {
        Docker {
            image: it.image.id,
            force_pull_image: it.image.force_pull,
            privileged: it.privileged,
            parameters: Vec::new(),
            pull_config: None,
        }
    }
}

impl From<Docker> for Ucr {
    fn from(it: Docker) -> Ucr {
        let image = Image { id: it.image, kind: Image::docker(), force_pull: it.force_pull_image };
        Ucr { image, privileged: it.privileged }
    }
}
