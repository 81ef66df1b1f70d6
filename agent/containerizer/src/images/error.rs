//! Errors of pulling an image. Print them with `with_causes`: most messages leave the cause to their source.

use std::io;
use std::path::PathBuf;

use ureq::http::StatusCode;

use super::InvalidReference;
use crate::isolators::secrets::SecretError;

/// An image could not be pulled into the store.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PullError {
    #[error(transparent)]
    Reference(#[from] InvalidReference),
    #[error("the image's `config`")]
    Credentials(#[from] CredentialsError),
    #[error("cannot pull the image `{image}` from {url}")]
    Registry { image: String, url: String, source: RegistryError },
    #[error("cannot store the image `{image}`")]
    Store { image: String, source: io::Error },
    #[error("cannot unpack the image `{image}`")]
    Unpack { image: String, source: io::Error },
    #[error("cannot read the image `{archive}`: {error}")]
    ReadArchive { archive: PathBuf, error: io::Error },
    #[error("`{path}`")]
    ReadDocument { path: PathBuf, source: io::Error },
    #[error("`{path}`")]
    ParseDocument { path: PathBuf, source: serde_json::Error },
    #[error("`{archive}` refers to files outside the archive")]
    PathTraversal { archive: PathBuf },
    #[error("`{archive}` has no image")]
    EmptyArchive { archive: PathBuf },
    #[error("the archive has no image `{image}`")]
    NotInArchive { image: String },
    #[error("the image `{image}` has too many layers")]
    TooManyLayers { image: String },
    #[error("agent failed")]
    ShuttingDown,
}

/// The registry credentials that come with an image are unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CredentialsError {
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("it is not valid UTF-8")]
    NotUtf8,
    #[error("it is not the JSON that `docker login` writes")]
    NotDockerConfig,
}

/// A request to a registry failed, or its response is unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    #[error("{0}")]
    Transport(Box<ureq::Error>),
    #[error("{0}")]
    Download(io::Error),
    #[error(transparent)]
    Json(serde_json::Error),
    #[error("the registry answered {0}")]
    Status(StatusCode),
    #[error("there is no such image")]
    NotFound,
    #[error("it has no manifest for this platform")]
    NoMatchingPlatform,
    #[error("a layer has no SHA-256 digest")]
    InvalidLayerDigest,
    #[error("digest mismatch: expected {digest}, found sha256:{found}")]
    DigestMismatch { digest: String, found: String },
    #[error("the registry requires credentials; set the image's `config` or --docker_config")]
    Unauthorized,
    #[error("the registry's challenge has no `realm`")]
    NoRealm,
    #[error("refusing to send credentials to a token endpoint without TLS")]
    InsecureRealm,
    #[error("the registry returned no token; set credentials in the image's `config` or --docker_config")]
    NoToken,
    #[error("the registry does not accept its own token")]
    TokenRejected,
    #[error("a download thread panicked")]
    ThreadPanicked,
}
